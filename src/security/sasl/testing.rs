//! A SASL server with one user, for tests.
#![allow(clippy::unwrap_used, reason = "only tests call it")]

use super::client::{ClientCredentials, ClientExchange};
use super::scram::{ITERATIONS_MIN, ScramKeys};
use super::*;
use base64::prelude::{BASE64_STANDARD, Engine};
use rand::RngExt;
use rand::rngs::StdRng;
use rookery_base::config::Settings;
use rookery_raft::ids::MetadataOffset;
use rookery_raft::record::{MetadataRecord, UserScramCredential};
use std::net::{IpAddr, Ipv4Addr};

pub const FROM: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
pub const PASSWORD: &str = "pencil";
pub(super) const SHA_256: ScramMechanism = ScramMechanism::Sha256;
pub(super) const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";

/// The listener `A`, and the user of RFC 7677.
pub struct Fixture {
    pub server: Arc<SaslServer>,
    pub(super) image: Arc<MetadataImage>,
}

impl Fixture {
    pub fn new(more: &[(&str, &str)]) -> Result<Self, ConfigError> {
        let settings =
            Settings::of(&[&[("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512")], more].concat());
        let credentials = Credentials::new(
            ScramMechanism::Sha512,
            TokenIssuer::new(&settings.node())?,
            Some(&ClusterSecret::of(&[1])),
        );
        let server = SaslServer::for_listener(&settings.listener("A"), credentials)?;
        let mut fixture = Self { server, image: MetadataImage::empty() };
        let ScramKeys { stored_key, server_key, .. } = ScramKeys::new(SHA_256, &salted());
        let salt = BASE64_STANDARD.decode(SALT).unwrap();
        let user = UserScramCredential {
            user: "user".into(),
            mechanism: SHA_256,
            salt,
            stored_key,
            server_key,
            iterations: 4096,
        };
        fixture.apply(MetadataRecord::UserScramCredential(user));
        Ok(fixture)
    }

    pub(super) fn apply(&mut self, record: MetadataRecord) {
        let mut delta = MetadataDelta::new(self.image.clone());
        delta.replay(MetadataOffset(self.image.offset.0 + 1), &record).unwrap();
        self.image = Arc::new(delta.apply());
        self.server.credentials.update(&self.image, true);
    }

    pub fn set_password(&mut self, user: &str, password: &str) {
        self.apply(MetadataRecord::UserScramCredential(scram::new_credential(
            user,
            SHA_256,
            password,
            scram::random_salt(),
            ITERATIONS_MIN,
        )));
    }

    pub fn delete(&mut self, user: &str) {
        self.apply(MetadataRecord::RemoveUserScramCredential { user: user.into(), mechanism: SHA_256 });
    }

    pub async fn login(&self, credentials: ClientCredentials) -> Result<Identity, AuthError> {
        let (mut client, mut message) = ClientExchange::start(&credentials);
        let mut exchange = Exchange::First(credentials.mechanism());
        loop {
            match exchange.step(&self.server, &message, FROM).await? {
                Step::Continue(response, next) => (message, exchange) = (client.step(&response)?.unwrap(), next),
                Step::Done(response, identity) => return client.step(&response).map(|_| identity),
            }
        }
    }
}

pub(super) fn salted() -> Vec<u8> {
    scram::salted_password(SHA_256, PASSWORD.as_bytes(), &BASE64_STANDARD.decode(SALT).unwrap(), 4096).to_vec()
}

/// `message` with a few bytes replaced, inserted or removed.
pub fn damaged(message: &[u8], rng: &mut StdRng) -> Vec<u8> {
    const PIECES: [&str; 14] = [",", "=", "=2", "\0", "\x01", "é", "\"", "\\", "\\47", "/*", ";", ".", " ", ""];
    let mut bytes = message.to_vec();
    while bytes == message || rng.random_bool(0.4) {
        let start = rng.random_range(0..=bytes.len());
        let end = bytes.len().min(start + [0, 1, 1, 9, 999][rng.random_range(0..5)]);
        let piece =
            PIECES.get(rng.random_range(0..20_usize)).map_or(vec![rng.random()], |piece| piece.as_bytes().to_vec());
        bytes.splice(start..end, piece);
    }
    bytes
}
