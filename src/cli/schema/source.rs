//! The HTTP client for the registry that `rookery schema import` reads.
//!
//! It has no access to this cluster's credentials or certificates, follows no redirect, and keeps
//! its own credentials out of every message.

use super::{parse_json, read_text};
use crate::exit::WrongUsage;
use crate::http::{CHANGE_MAX, Refusal, agent, is_loopback};
use anyhow::{Context, Result, anyhow, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use clap::Args;
use rookery_client::ClientSecurity;
use rookery_security::tls::ClientTls;
use serde_json::Value;
use std::path::{Path, PathBuf};
use ureq::http::{HeaderValue, Uri, header};

pub const PASSWORD_VARIABLE: &str = "ROOKERY_SOURCE_PASSWORD";
pub const TOKEN_VARIABLE: &str = "ROOKERY_SOURCE_TOKEN";
const SECRET_BYTES_MAX: u64 = 1 << 20;
const RESPONSE_BYTES_MAX: u64 = 64 << 20;

#[derive(Args)]
pub struct SourceFlags {
    /// User or API key for basic authentication at the source
    #[arg(long = "source-user", value_name = "NAME")]
    user: Option<String>,
    /// File with its password, or - [default: the variable ROOKERY_SOURCE_PASSWORD]
    #[arg(long = "source-password-file", value_name = "FILE", requires = "user")]
    password_file: Option<PathBuf>,
    /// File with a bearer token for the source, or - [default: the variable ROOKERY_SOURCE_TOKEN]
    #[arg(long = "source-token-file", value_name = "FILE", conflicts_with = "user")]
    token_file: Option<PathBuf>,
    /// PEM file with the source's CA [default: the system's certificates]
    #[arg(long = "source-ca-file", value_name = "FILE")]
    ca_file: Option<String>,
    /// Send the source's credentials to another machine without TLS
    #[arg(long = "source-allow-plaintext")]
    allow_plaintext: bool,
}

impl SourceFlags {
    fn authorization(&self) -> Result<Option<HeaderValue>> {
        let text = if let Some(user) = &self.user {
            let missing = WrongUsage(format!("--source-user needs --source-password-file or {PASSWORD_VARIABLE}"));
            let password = secret(self.password_file.as_deref(), PASSWORD_VARIABLE)?.ok_or(missing)?;
            format!("Basic {}", BASE64.encode(format!("{user}:{password}")))
        } else if let Some(token) = secret(self.token_file.as_deref(), TOKEN_VARIABLE)? {
            format!("Bearer {}", token.trim())
        } else {
            return Ok(None);
        };
        let mut value = HeaderValue::from_str(&text).map_err(|_| WrongUsage("the token must be one line".into()))?;
        value.set_sensitive(true);
        Ok(Some(value))
    }
}

fn secret(file: Option<&Path>, variable: &str) -> Result<Option<String>> {
    let Some(path) = file else { return Ok(std::env::var(variable).ok().filter(|text| !text.is_empty())) };
    let text = read_text(path, SECRET_BYTES_MAX)?;
    let lines: Vec<_> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    ensure!(lines.len() == 1, WrongUsage(format!("{} must have the password or token on one line", path.display())));
    Ok(Some(lines[0].to_owned()))
}

pub struct SourceRegistry {
    url: String,
    agent: ureq::Agent,
    authorization: Option<HeaderValue>,
}

impl SourceRegistry {
    pub fn new(url: &str, flags: &SourceFlags) -> Result<Self> {
        let usage = |message: &str| WrongUsage(message.to_owned());
        ensure!(!url.contains(['@', '?', '#']), usage("the URL cannot hold credentials or a query: use --source-user"));
        let is_https = url.starts_with("https://");
        let uri = url.parse::<Uri>().ok().filter(|_| is_https || url.starts_with("http://"));
        let uri = uri.ok_or_else(|| usage("expected an http or https URL"))?;
        let authorization = flags.authorization()?;
        ensure!(
            authorization.is_none() || is_https || flags.allow_plaintext || uri.host().is_some_and(is_loopback),
            usage("credentials need an https URL, or --source-allow-plaintext")
        );
        let trust = |name: &str| flags.ca_file.clone().filter(|_| name == "ssl.ca.location");
        let tls = is_https.then(|| ClientTls::new(&trust)).transpose().map_err(WrongUsage)?;
        let agent = agent(url, &ClientSecurity { tls, login: None }, CHANGE_MAX)?;
        Ok(Self { url: url.trim_end_matches('/').to_owned(), agent, authorization })
    }

    pub fn get(&self, path: &str) -> Result<Value> {
        let mut request = self.agent.get(format!("{}{path}", self.url));
        request = request.header(header::ACCEPT, "application/vnd.schemaregistry.v1+json");
        if let Some(value) = &self.authorization {
            request = request.header(header::AUTHORIZATION, value.clone());
        }
        let mut response = request.config().max_redirects(0).build().call().map_err(|error| {
            // The TLS error arrives as an I/O error, which would be retried.
            if ["truststore", "UnknownIssuer"].iter().any(|cause| error.to_string().contains(*cause)) {
                anyhow!("{error}; pass the source's CA with --source-ca-file")
            } else {
                anyhow::Error::from(error)
            }
        })?;
        let status = response.status();
        let bytes = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec()?;
        let body = String::from_utf8(bytes).map_err(anyhow::Error::from).and_then(|text| parse_json::<Value>(&text));
        let detail = match status.as_u16() {
            200..300 => return body.context("the response is not JSON; is this a schema registry?"),
            300..=399 => "redirects are not followed: pass the final URL".to_owned(),
            401 | 403 => "check --source-user or --source-token-file".to_owned(),
            // A gateway's message may quote the request's headers.
            _ if self.authorization.is_some() => {
                let code = body.unwrap_or_default()["error_code"].as_u64();
                format!("error code {}", code.unwrap_or(status.as_u16().into()))
            }
            _ => body.unwrap_or_default()["message"].as_str().unwrap_or("no details").chars().take(500).collect(),
        };
        bail!(Refusal { status, detail })
    }
}
