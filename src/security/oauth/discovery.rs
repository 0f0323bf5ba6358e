//! Finds the endpoints of a provider from its issuer URL (OpenID Connect Discovery 1.0).

use super::http;
use std::net::IpAddr;
use ureq::Agent;
use ureq::http::Uri;

pub(super) struct ProviderMetadata {
    pub authorization_endpoint: Uri,
    pub token_endpoint: Uri,
    pub jwks_uri: Uri,
    pub userinfo_endpoint: Option<Uri>,
    /// The token endpoint takes the client secret only in the request body.
    pub needs_secret_in_body: bool,
}

impl ProviderMetadata {
    /// Fetches and checks the issuer's discovery document. Blocks.
    pub fn load(agent: &Agent, issuer: &str) -> Result<Self, String> {
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let uri = confidential_uri(&url).ok_or("the issuer is not a valid URL")?;
        let document = http::get_json(agent, &uri).map_err(|error| format!("{url}: {error}"))?;
        if document["issuer"] != issuer {
            return Err(format!("{url} names another issuer: {:.200}", document["issuer"].to_string()));
        }
        let endpoint = |name: &str| {
            let endpoint = document[name].as_str().and_then(confidential_uri);
            let endpoint = endpoint.filter(|endpoint| endpoint.scheme() == uri.scheme());
            endpoint.ok_or_else(|| format!("{url}: {name} is missing, or has another scheme than the issuer"))
        };
        let methods = document["token_endpoint_auth_methods_supported"].as_array();
        let supports = |method: &str| methods.is_some_and(|methods| methods.contains(&method.into()));
        Ok(Self {
            authorization_endpoint: endpoint("authorization_endpoint")?,
            token_endpoint: endpoint("token_endpoint")?,
            jwks_uri: endpoint("jwks_uri")?,
            userinfo_endpoint: endpoint("userinfo_endpoint").ok(),
            needs_secret_in_body: supports("client_secret_post") && !supports("client_secret_basic"),
        })
    }
}

/// An https URL, or an http URL on loopback. It has no credentials, so it can be shown.
pub(super) fn confidential_uri(url: &str) -> Option<Uri> {
    let uri: Uri = url.parse().ok()?;
    let host = uri.host()?.trim_matches(['[', ']']);
    let is_loopback = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    let is_confidential = matches!((uri.scheme_str()?, is_loopback), ("https", _) | ("http", true));
    (is_confidential && !uri.authority()?.as_str().contains('@')).then_some(uri)
}
