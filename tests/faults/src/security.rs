//! `SECURE=1`: TLS on every port, SCRAM, ACLs and the cluster secret, from `rookery security init`.
//!
//! The client libraries log in as a user with the ACLs of an application. This process and the
//! command line log in as the admin. Without the switch, nothing here has an effect.

use crate::cluster::address;
use crate::lab::Port;
use crate::wire::{Wire, explain};
use crate::workload::Library;
use anyhow::{Context, Result, bail};
use aws_lc_rs::pbkdf2;
use base64::prelude::{BASE64_STANDARD, Engine};
use rookery_protocol::messages::alter_user_scram_credentials::ScramCredentialUpsertion;
use rookery_protocol::messages::create_acls::AclCreation;
use rookery_protocol::messages::{
    AlterUserScramCredentialsRequest, CreateAclsRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

const ADMIN: &str = "faults-admin";
const USER: &str = "faults-client";
/// The certificate names this many nodes, which is more than any test starts.
const NODES_MAX: i32 = 9;
const SCRAM_SHA_512: i8 = 2;
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4096).unwrap();

// Kafka's codes of resource types, operations and permissions.
const TOPIC: i8 = 2;
const GROUP: i8 = 3;
const TRANSACTIONAL_ID: i8 = 5;
const READ: i8 = 3;
const WRITE: i8 = 4;
const CREATE: i8 = 5;
const ALLOW: i8 = 3;
const GRANTS: [(i8, i8); 5] =
    [(TOPIC, READ), (TOPIC, WRITE), (TOPIC, CREATE), (GROUP, READ), (TRANSACTIONAL_ID, WRITE)];

static CREDENTIALS: OnceLock<Credentials> = OnceLock::new();

/// The credentials that all clusters of this process share.
pub struct Credentials {
    dir: PathBuf,
    /// The password of both users.
    password: String,
    tls: Arc<ClientConfig>,
}

/// `None` for plaintext clusters.
pub fn credentials() -> Option<&'static Credentials> {
    CREDENTIALS.get()
}

/// Creates the credentials below `run`, unless this process has some.
pub fn init(rookery: &Path, run: &Path) -> Result<()> {
    if credentials().is_some() {
        return Ok(());
    }
    let dir = run.join("security");
    let hosts = (1..=NODES_MAX).map(Port::Node).chain([crate::faults::CLONE_HOST]);
    let hosts: Vec<String> = hosts.map(|host| format!("--host={}", host.address())).collect();
    let mut arguments = vec!["security", "init", dir.to_str().context("the path is not UTF-8")?, "--admin", ADMIN];
    arguments.extend(hosts.iter().map(String::as_str));
    crate::nodes::operate(rookery, &arguments)?;

    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(dir.join("ca.pem"))?)?;
    let builder = ClientConfig::builder_with_provider(rustls::crypto::aws_lc_rs::default_provider().into());
    let tls =
        Arc::new(builder.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth());
    let password = fs::read_to_string(dir.join("admin.password"))?.trim().to_owned();
    let stored = CREDENTIALS.get_or_init(|| Credentials { dir, password, tls });
    for (library, of_admin) in [(Library::Java, "client"), (Library::Librdkafka, "kcat")] {
        let properties = fs::read_to_string(stored.properties(of_admin))?;
        fs::write(stored.properties(library.name()), properties.replace(ADMIN, USER))?;
    }
    Ok(())
}

/// A connection with or without TLS.
pub trait Stream: Read + Write + Send {}

impl<S: Read + Write + Send> Stream for S {}

/// The handshake runs with the first write, within the socket's timeouts.
pub fn wrap(socket: TcpStream) -> Result<Box<dyn Stream>> {
    let Some(credentials) = credentials() else { return Ok(Box::new(socket)) };
    let session = ClientConnection::new(credentials.tls.clone(), socket.peer_addr()?.ip().into())?;
    Ok(Box::new(StreamOwned::new(session, socket)))
}

impl Credentials {
    /// The config file of `server`, of `client` (the admin), or of a library.
    pub fn properties(&self, name: &str) -> PathBuf {
        self.dir.join(format!("{name}.properties"))
    }

    /// The admin's HTTP header, with its line end.
    pub fn authorization(&self) -> String {
        format!("authorization: Basic {}\r\n", BASE64_STANDARD.encode(format!("{ADMIN}:{}", self.password)))
    }

    /// Authenticates a new connection as the admin.
    pub fn log_in(&self, wire: &mut Wire, deadline: Instant) -> Result<()> {
        let handshake = wire.request(&SaslHandshakeRequest { mechanism: "PLAIN".into() }, 1, deadline)?;
        succeeded("SaslHandshake", [handshake.error_code])?;
        let auth_bytes = format!("\0{ADMIN}\0{}", self.password).into();
        succeeded("SaslAuthenticate", [wire.request(&SaslAuthenticateRequest { auth_bytes }, 1, deadline)?.error_code])
    }

    /// Creates the libraries' user and ACLs through `broker`. May be repeated.
    pub fn create_user(&self, broker: i32) -> Result<()> {
        let deadline = Instant::now() + Duration::from_secs(30);
        let mut wire = Wire::open(address(broker), deadline)?;
        let salt = b"a salt for fault tests";
        let mut salted = vec![0; 64];
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA512, ITERATIONS, salt, self.password.as_bytes(), &mut salted);
        let user = ScramCredentialUpsertion {
            name: USER.into(),
            mechanism: SCRAM_SHA_512,
            iterations: i32::try_from(ITERATIONS.get())?,
            salt: salt.to_vec().into(),
            salted_password: salted.into(),
        };
        let request = AlterUserScramCredentialsRequest { upsertions: vec![user], ..Default::default() };
        succeeded("creating the user", wire.request(&request, 0, deadline)?.results.iter().map(|r| r.error_code))?;
        let creations = GRANTS.map(|(resource_type, operation)| AclCreation {
            resource_type,
            resource_name: "*".into(),
            principal: format!("User:{USER}").into(),
            host: "*".into(),
            operation,
            permission_type: ALLOW,
            ..Default::default()
        });
        let response = wire.request(&CreateAclsRequest { creations: creations.into() }, 2, deadline)?;
        succeeded("creating ACLs", response.results.iter().map(|result| result.error_code))
    }
}

fn succeeded(what: &str, codes: impl IntoIterator<Item = i16>) -> Result<()> {
    match codes.into_iter().find(|code| *code != 0) {
        Some(code) => bail!("{what}: {}", explain(code)),
        None => Ok(()),
    }
}
