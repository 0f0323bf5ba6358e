//! The client's side of the mechanisms, for the command line. The caller carries the messages.

use super::messages::{self, ServerFirst};
use super::scram::{self, ScramKeys};
use super::{AuthError, Mechanism};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use base64::prelude::{BASE64_STANDARD, Engine};
use rookery_base::config::Secret;
use rookery_raft::controller::security_control::SCRAM_ITERATIONS;
use rookery_raft::record::ScramMechanism;

#[derive(Clone, Debug)]
pub struct ClientCredentials {
    mechanism: Mechanism,
    user: String,
    secret: Secret,
    is_token: bool,
}

impl ClientCredentials {
    /// For PLAIN and SCRAM.
    pub fn password(mechanism: Mechanism, user: &str, password: &str) -> Self {
        Self { mechanism, user: user.to_owned(), secret: password.into(), is_token: false }
    }

    /// For SCRAM. `hmac` is in base64.
    pub fn delegation_token(mechanism: Mechanism, id: &str, hmac: &str) -> Self {
        Self { is_token: true, ..Self::password(mechanism, id, hmac) }
    }

    pub fn bearer(token: &str) -> Self {
        Self::password(Mechanism::OAuthBearer, "", token)
    }

    pub fn mechanism(&self) -> Mechanism {
        self.mechanism
    }
}

/// The message that the client expects next.
pub enum ClientExchange {
    /// An empty message. Anything else is the error challenge of RFC 7628.
    Success,
    ServerFirst {
        mechanism: ScramMechanism,
        password: Secret,
        nonce: String,
        client_first_bare: String,
    },
    ServerFinal {
        signature: Vec<u8>,
    },
}

impl ClientExchange {
    /// Starts a login, and returns its state and the first message to send.
    pub fn start(credentials: &ClientCredentials) -> (Self, Vec<u8>) {
        Self::with_nonce(credentials, scram::random_nonce())
    }

    pub(super) fn with_nonce(credentials: &ClientCredentials, nonce: String) -> (Self, Vec<u8>) {
        let ClientCredentials { mechanism, user, secret, is_token } = credentials;
        if let Some(mechanism) = mechanism.scram() {
            let extension = if *is_token { ",tokenauth=true" } else { "" };
            let client_first_bare = format!("n={},r={nonce}{extension}", messages::escape_name(user));
            let message = format!("n,,{client_first_bare}");
            (Self::ServerFirst { mechanism, password: secret.clone(), nonce, client_first_bare }, message.into())
        } else if *mechanism == Mechanism::Plain {
            (Self::Success, format!("\0{user}\0{}", secret.expose()).into())
        } else {
            (Self::Success, format!("n,,\x01auth=Bearer {}\x01\x01", secret.expose()).into())
        }
    }

    /// Returns the next message to send, or `None` when the login is complete.
    pub fn step(&mut self, message: &[u8]) -> Result<Option<Vec<u8>>, AuthError> {
        match self {
            Self::Success if message.is_empty() => Ok(None),
            Self::Success => Err("the broker rejected the credentials".into()),
            Self::ServerFirst { mechanism, password, nonce, client_first_bare } => {
                let first = ServerFirst::parse(message)
                    .filter(|first| {
                        first.nonce.starts_with(nonce.as_str()) && SCRAM_ITERATIONS.contains(&first.iterations)
                    })
                    .ok_or("the broker sent an invalid SCRAM challenge")?;
                let iterations = first.iterations.unsigned_abs();
                let salted = scram::salted_password(*mechanism, password.expose().as_bytes(), &first.salt, iterations);
                let keys = ScramKeys::new(*mechanism, &salted);
                // `biws` is the base64 of `n,,`: no channel binding and no authorization id.
                let without_proof = format!("c=biws,r={}", first.nonce);
                let auth_message = format!("{client_first_bare},{},{without_proof}", first.text);
                let proof = BASE64_STANDARD.encode(keys.client_proof(&salted, &auth_message).as_slice());
                *self = Self::ServerFinal { signature: keys.server_signature(&auth_message) };
                Ok(Some(format!("{without_proof},p={proof}").into()))
            }
            Self::ServerFinal { signature } => match messages::server_signature(message) {
                Some(sent) if verify_slices_are_equal(&sent, signature).is_ok() => Ok(None),
                _ => Err("the broker did not prove that it knows the credential".into()),
            },
        }
    }
}
