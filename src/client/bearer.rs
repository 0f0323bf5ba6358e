//! Gets the token for OAUTHBEARER from `sasl.oauthbearer.token.endpoint.url` (KIP-768): a file, or
//! an endpoint for the client credentials grant (RFC 6749, section 4.4).

use super::ClientError;
use super::security::{Lookup, basic_authorization};
use parking_lot::Mutex;
use rookery_base::config::read_text;
use rookery_base::secret::Secret;
use rookery_security::tls::ClientTls;
use serde::Deserialize;
use std::path::PathBuf;
use std::time::{Duration, Instant};

pub(super) const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub enum TokenSource {
    /// Read for every login, so that another program can renew it.
    File(PathBuf),
    Endpoint(Endpoint),
}

#[derive(Debug)]
pub struct Endpoint {
    url: String,
    authorization: Secret,
    scope: Option<String>,
    agent: ureq::Agent,
    /// The last token, and when half of its lifetime is over.
    cached: Mutex<Option<(Secret, Instant)>>,
}

#[derive(Deserialize)]
struct TokenResponse {
    access_token: Secret,
    /// Seconds. Some providers send text, which disables the cache.
    #[serde(default, deserialize_with = "rookery_base::untrusted_json::value")]
    expires_in: serde_json::Value,
}

impl TokenSource {
    /// Configures the token's source. `get` looks up a client property, and `option` an option of
    /// the JAAS login module, where Java has the endpoint's `ssl.*`.
    pub(super) fn new(get: Lookup<'_>, option: Lookup<'_>) -> Result<Self, String> {
        let url = get(URL).unwrap_or_default();
        if let Some(path) = url.strip_prefix("file://").or_else(|| url.strip_prefix("file:")) {
            return Ok(Self::File(path.into()));
        }
        let config = ureq::Agent::config_builder().timeout_global(Some(TIMEOUT)).max_redirects(0);
        let agent = if url.starts_with("https://") {
            let property = |name: &str| option(name).or_else(|| get(&name.replacen("ssl.", "https.", 1)));
            ClientTls::new(&property)?.http_agent(config.build())
        } else if url.starts_with("http://") {
            // A proxy would see the client secret.
            config.proxy(None).build().into()
        } else {
            return Err(format!("{URL}: expected an https, http or file URL"));
        };
        let required = |name: &str, jaas_name: &str| {
            let java_name = format!("sasl.oauthbearer.client.credentials.{name}");
            let value =
                get(&java_name).or_else(|| get(&format!("sasl.oauthbearer.{name}"))).or_else(|| option(jaas_name));
            value.ok_or_else(|| format!("{java_name}: required with a token endpoint"))
        };
        Ok(Self::Endpoint(Endpoint {
            url,
            authorization: basic_authorization(
                &required("client.id", "clientId")?,
                &required("client.secret", "clientSecret")?,
            ),
            scope: get("sasl.oauthbearer.scope").or_else(|| option("scope")),
            agent,
            cached: Mutex::default(),
        }))
    }

    /// Returns the token. Blocks while it reads the file or calls the endpoint.
    pub(super) fn token(&self) -> Result<Secret, ClientError> {
        match self {
            Self::File(path) => read_text(path)
                .map(|text| text.trim().into())
                .map_err(|why| ClientError::Invalid(format!("cannot read the token file {}: {why}", path.display()))),
            Self::Endpoint(endpoint) => endpoint.token(),
        }
    }
}

impl Endpoint {
    fn token(&self) -> Result<Secret, ClientError> {
        let mut cached = self.cached.lock();
        let now = Instant::now();
        if let Some((token, _)) = cached.as_ref().filter(|(_, renew_at)| now < *renew_at) {
            return Ok(token.clone());
        }
        let scope = self.scope.as_deref().map(|scope| ("scope", scope));
        let form = [("grant_type", "client_credentials")].into_iter().chain(scope);
        let request = self.agent.post(&self.url).header("authorization", self.authorization.expose());
        let mut response = request.send_form(form).map_err(|error| match error {
            ureq::Error::StatusCode(status @ 400..=404) => {
                ClientError::Invalid(format!("{URL} refused the token request with status {status}"))
            }
            error => ClientError::Unreachable(format!("cannot get a token from {URL}: {error}")),
        })?;
        // The parser's error could quote the token.
        let invalid = |_| ClientError::Invalid(format!("{URL} returned no access token"));
        let TokenResponse { access_token, expires_in } = response.body_mut().read_json().map_err(invalid)?;
        let renew_at = expires_in.as_u64().and_then(|seconds| now.checked_add(Duration::from_secs(seconds) / 2));
        *cached = renew_at.map(|renew_at| (access_token.clone(), renew_at));
        Ok(access_token)
    }
}
