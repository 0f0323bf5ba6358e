//! How a client secures its connections, from the properties of Kafka's Java client or librdkafka.
//!
//! Errors name a property and never quote its value.

use super::ClientError;
use super::bearer::TokenSource;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rookery_base::secret::Secret;
use rookery_security::sasl::client::ClientCredentials;
use rookery_security::sasl::{Mechanism, jaas};
use rookery_security::tls::ClientTls;
use std::sync::Arc;

/// Looks up a property by name.
pub(super) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A client's TLS and SASL settings. The default is `security.protocol=PLAINTEXT`.
#[derive(Clone, Debug, Default)]
pub struct ClientSecurity {
    pub tls: Option<ClientTls>,
    pub login: Option<Arc<Login>>,
}

/// What a client authenticates with.
#[derive(Debug)]
pub enum Login {
    Password { mechanism: Mechanism, user: String, password: Secret },
    DelegationToken { mechanism: Mechanism, id: String, hmac: Secret },
    Bearer(Box<TokenSource>),
}

impl ClientSecurity {
    pub fn uses_scram_sha256(&self) -> bool {
        matches!(self.login.as_deref(), Some(Login::Password { mechanism: Mechanism::ScramSha256, .. }))
    }

    pub fn is_password_of(&self, name: &str) -> bool {
        matches!(self.login.as_deref(), Some(Login::Password { user, .. }) if user == name)
    }

    pub fn new(get: Lookup<'_>) -> Result<Self, String> {
        let (has_tls, has_sasl) = match get("security.protocol").map(|name| name.to_ascii_uppercase()).as_deref() {
            None | Some("PLAINTEXT") => (false, false),
            Some("SSL") => (true, false),
            Some("SASL_PLAINTEXT") => (false, true),
            Some("SASL_SSL") => (true, true),
            Some(_) => return Err("security.protocol: expected PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL".to_owned()),
        };
        Ok(Self {
            login: has_sasl.then(|| Login::new(get).map(Arc::new)).transpose()?,
            tls: has_tls.then(|| ClientTls::new(get)).transpose()?,
        })
    }
}

impl Login {
    fn new(get: Lookup<'_>) -> Result<Self, String> {
        let mechanism = get("sasl.mechanism").or_else(|| get("sasl.mechanisms"));
        let name = mechanism.unwrap_or_default().to_ascii_uppercase();
        let modules = ["sasl.jaas.config", "sasl.login.callback.handler.class"];
        let uses = |class: &str| modules.iter().any(|key| get(key).is_some_and(|text| text.contains(class)));
        let mechanism = Mechanism::from_name(&name);
        let lacks_endpoint = mechanism == Some(Mechanism::OAuthBearer) && get(super::bearer::URL).is_none();
        let is_iam = name == "AWS_MSK_IAM" || (lacks_endpoint && uses("msk.auth.iam"));
        let mechanism = mechanism.filter(|_| !is_iam).ok_or_else(|| {
            let hint = match () {
                () if is_iam => "; Amazon MSK's IAM login is not supported",
                () if name == "GSSAPI" || uses("Krb5LoginModule") => "; Kerberos is not supported",
                () => "",
            };
            format!("sasl.mechanism: expected PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER{hint}")
        })?;
        let module = get("sasl.jaas.config").map(|text| jaas::parse(&text)).transpose();
        let module = module.map_err(|why| format!("sasl.jaas.config: {why}"))?;
        let option = |name: &str| Some(module.as_ref()?.options.get(name)?.as_str().to_owned());
        if mechanism == Mechanism::OAuthBearer {
            return Ok(Self::Bearer(Box::new(TokenSource::new(get, &option)?)));
        }
        let required = |name: &str| {
            let value = option(name).or_else(|| get(&format!("sasl.{name}"))).filter(|value| !value.is_empty());
            value.ok_or_else(|| format!("sasl.jaas.config: no {name} is given here or in sasl.{name}"))
        };
        let user = required("username")?;
        let password = required("password")?.into();
        if mechanism != Mechanism::Plain && option("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"))
        {
            return Ok(Self::DelegationToken { mechanism, id: user, hmac: password });
        }
        Ok(Self::Password { mechanism, user, password })
    }

    /// The credentials for one SASL exchange. Blocks while it fetches a bearer token.
    pub(super) fn credentials(&self) -> Result<ClientCredentials, ClientError> {
        Ok(match self {
            Self::Password { mechanism, user, password } => {
                ClientCredentials::password(*mechanism, user, password.expose())
            }
            Self::DelegationToken { mechanism, id, hmac } => {
                ClientCredentials::delegation_token(*mechanism, id, hmac.expose())
            }
            Self::Bearer(source) => ClientCredentials::bearer(source.token()?.expose()),
        })
    }

    /// The value of an `Authorization` header. Blocks while it fetches a bearer token.
    pub fn http_authorization(&self) -> Result<Secret, ClientError> {
        match self {
            Self::Password { user, .. } if user.contains(':') => {
                Err(ClientError::Invalid("HTTP Basic authentication cannot carry a user name with a colon".to_owned()))
            }
            Self::Password { user, password, .. } => Ok(basic_authorization(user, password.expose())),
            Self::DelegationToken { .. } => {
                Err(ClientError::Invalid("the HTTP API does not accept delegation tokens".to_owned()))
            }
            Self::Bearer(source) => Ok(format!("Bearer {}", source.token()?.expose()).into()),
        }
    }
}

/// The `Authorization` header for HTTP Basic (RFC 7617).
pub(super) fn basic_authorization(user: &str, password: &str) -> Secret {
    format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{password}"))).into()
}
