//! The server's side of one login. Each step consumes the state, so a failed login cannot go on.

use super::messages::{BearerMessage, ClientFinal, ClientFirst, PlainMessage};
use super::{AuthError, Identity, Mechanism, SaslServer, credentials, scram};
use base64::prelude::{BASE64_STANDARD, Engine};
use rookery_raft::record::{ScramMechanism, UserScramCredential};
use std::net::IpAddr;
use std::sync::Arc;

const MALFORMED: &str = "malformed SASL message";

/// The message that the server expects next.
pub enum Exchange {
    First(Mechanism),
    ScramFinal(Box<ScramChallenge>),
}

/// The response to a valid message, and what follows it.
pub enum Step {
    Continue(Vec<u8>, Exchange),
    Done(Vec<u8>, Identity),
}

impl Exchange {
    pub async fn step(self, server: &SaslServer, message: &[u8], from: IpAddr) -> Result<Step, AuthError> {
        let identity = match self {
            Self::ScramFinal(challenge) => return challenge.verify(server, message, from).await,
            Self::First(mechanism) if let Some(hash) = mechanism.scram() => {
                return ScramChallenge::send(server, hash, message, &scram::random_nonce());
            }
            Self::First(Mechanism::OAuthBearer) => {
                let message = BearerMessage::parse(message).ok_or(MALFORMED)?;
                let identity = server.verify_bearer(message.token, from).await?;
                check_authorization_id(&message.authorization_id, identity.principal.name())?;
                identity
            }
            Self::First(_) => {
                let message = PlainMessage::parse(message).ok_or(MALFORMED)?;
                check_authorization_id(message.authorization_id, message.user)?;
                server.verify_password(message.user, message.password, from).await?
            }
        };
        Ok(Step::Done(Vec::new(), identity))
    }
}

/// A client cannot act as another user (CVE-2017-12610).
fn check_authorization_id(id: &str, user: &str) -> Result<(), AuthError> {
    if !id.is_empty() && id != user {
        return Err(AuthError::of(user, "the authorization id differs from the user name"));
    }
    Ok(())
}

/// What the server keeps between SCRAM's two round trips.
pub struct ScramChallenge {
    credential: Arc<UserScramCredential>,
    is_token: bool,
    client_first: Vec<u8>,
    server_nonce: String,
}

impl ScramChallenge {
    pub(super) fn send(
        server: &SaslServer,
        mechanism: ScramMechanism,
        message: &[u8],
        server_nonce: &str,
    ) -> Result<Step, AuthError> {
        let first = ClientFirst::parse(message).ok_or(MALFORMED)?;
        check_authorization_id(&first.authorization_id, &first.user)?;
        let challenge = Self {
            credential: server.credentials.challenge(&first.user, mechanism, first.is_token),
            is_token: first.is_token,
            client_first: message.to_vec(),
            server_nonce: server_nonce.to_owned(),
        };
        Ok(Step::Continue(challenge.server_first(first.nonce).into(), Exchange::ScramFinal(Box::new(challenge))))
    }

    fn server_first(&self, client_nonce: &str) -> String {
        let salt = BASE64_STANDARD.encode(&self.credential.salt);
        format!("r={client_nonce}{},s={salt},i={}", self.server_nonce, self.credential.iterations)
    }

    async fn verify(&self, server: &SaslServer, message: &[u8], from: IpAddr) -> Result<Step, AuthError> {
        let failed = |reason| AuthError::of(&self.credential.user, reason);
        let (first, last) =
            ClientFirst::parse(&self.client_first).zip(ClientFinal::parse(message)).ok_or_else(|| failed(MALFORMED))?;
        // CVE-2024-56128. librdkafka before 2.6.1 sends its own part twice, which is as fresh.
        let repeated = last.nonce.strip_suffix(&self.server_nonce).and_then(|rest| rest.strip_suffix(first.nonce));
        if repeated != Some("") && repeated != Some(first.nonce) {
            return Err(failed("the final message has another nonce"));
        }
        // franz-go sends "n,," even after an authorization id, which can only equal the user here.
        let is_without_id = last.channel_binding == b"n,," && first.gs2_header.starts_with('n');
        if last.channel_binding != first.gs2_header.as_bytes() && !is_without_id {
            return Err(failed("the final message has another GS2 header"));
        }
        let (keys, identity) = if self.is_token {
            server.credentials.token_keys(&self.credential, from).await?
        } else {
            server.credentials.user_keys(&self.credential)?
        };
        let auth_message = format!("{},{},{}", first.bare, self.server_first(first.nonce), last.without_proof);
        if !keys.verifies(&last.proof, &auth_message) {
            return Err(failed(credentials::WRONG_PASSWORD));
        }
        Ok(Step::Done(format!("v={}", BASE64_STANDARD.encode(keys.server_signature(&auth_message))).into(), identity))
    }
}
