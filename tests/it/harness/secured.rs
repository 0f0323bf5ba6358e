//! Clusters that run on the files of `rookery security init`, and clients for them.

use super::{Cluster, Role, Socket, WAIT_TIMEOUT, call_on, rookery, run_as};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rookery_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::sync::Arc;
use ureq::middleware::MiddlewareNext;
use ureq::tls::{Certificate, TlsConfig};

pub type TlsClient = StreamOwned<ClientConnection, TcpStream>;

impl Socket for TlsClient {
    fn tcp(&self) -> &TcpStream {
        &self.sock
    }
}

impl Cluster {
    /// Ready nodes with SASL_SSL, ACLs, HTTPS and a cluster secret.
    pub fn start_secured(count: usize) -> Cluster {
        let mut cluster = Cluster::planned(&vec![Role::Both; count]);
        cluster.secure();
        cluster.launch_all();
        cluster
    }

    /// Secures the nodes that are launched from now on. Commands and requests run as the admin.
    pub fn secure(&mut self) {
        self.security(&["init"], "", &[]);
        self.is_secured = true;
    }

    /// Runs `rookery security COMMAND FILE MORE`, which must succeed. `""` is the directory.
    pub fn security(&self, command: &[&str], file: &str, more: &[&str]) {
        let path = self.security_file(file);
        let output = rookery(&[&["security"], command, &[path.to_str().unwrap()], more].concat(), "");
        assert!(output.status.success(), "{output:?}");
    }

    /// Gives subsequent launches a cluster secret, and secures nothing else.
    pub fn share_secret(&mut self) {
        let file = self.dir.path().join("shared.secret");
        if !file.exists() {
            fs::write(&file, BASE64_STANDARD.encode(rand::random::<[u8; 32]>())).unwrap();
            self.settings.push(format!("cluster.secret.file={}", file.display()));
        }
    }

    pub fn security_file(&self, name: &str) -> PathBuf {
        self.dir.path().join("security").join(name)
    }

    pub fn admin_password(&self) -> String {
        fs::read_to_string(self.security_file("admin.password")).unwrap().trim().to_owned()
    }

    pub(super) fn admin_config(&self) -> Option<PathBuf> {
        self.is_secured.then(|| self.security_file("client.properties"))
    }

    /// Writes a client config for SCRAM-SHA-512.
    pub fn client_config(&self, user: &str, password: &str) -> PathBuf {
        let admin = fs::read_to_string(self.security_file("client.properties")).unwrap();
        let path = self.security_file(&format!("user-{user}.properties"));
        fs::write(&path, admin.replace("\"admin\"", &format!("{user:?}")).replace(&self.admin_password(), password))
            .unwrap();
        path
    }

    /// Runs a client command with that client config.
    pub fn rookery_as(&self, config: &Path, args: &[&str], input: &str) -> Output {
        run_as(Some(config), &self.binary, &[args, &["--bootstrap", &self.bootstrap()]].concat(), input)
    }

    pub fn url(&self, i: usize, path: &str) -> String {
        format!("{}://127.0.0.1:{}{path}", if self.is_secured { "https" } else { "http" }, self.nodes[i].http)
    }

    /// Trusts the cluster's CA, and does not log in.
    pub fn anonymous_agent(&self) -> ureq::Agent {
        self.agent_with(None)
    }

    /// Logs in as the admin if the cluster is secured.
    pub fn agent(&self) -> ureq::Agent {
        self.agent_with(self.is_secured.then(|| format!("admin:{}", self.admin_password())))
    }

    fn agent_with(&self, login: Option<String>) -> ureq::Agent {
        let ca = fs::read(self.security_file("ca.pem")).ok().map(|pem| Certificate::from_pem(&pem).unwrap());
        let tls =
            TlsConfig::builder().unversioned_rustls_crypto_provider(Arc::new(default_provider())).root_certs(ca.into());
        let log_in = move |mut request: ureq::http::Request<ureq::SendBody>, next: MiddlewareNext| {
            if let Some(login) = &login {
                let value = format!("Basic {}", BASE64_STANDARD.encode(login));
                request.headers_mut().insert("authorization", value.parse().unwrap());
            }
            next.handle(request)
        };
        let config = ureq::Agent::config_builder().timeout_global(Some(WAIT_TIMEOUT));
        config.tls_config(tls.build()).middleware(log_in).build().into()
    }

    /// Presents a new certificate for `CN=NAME`, if one is named. The handshake runs on first use.
    pub fn connect_tls(&self, port: u16, certificate: Option<&str>) -> TlsClient {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.security_file("ca.pem")).unwrap()).unwrap();
        let builder = ClientConfig::builder_with_provider(default_provider().into());
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let config = match certificate {
            None => builder.with_no_client_auth(),
            Some(name) => {
                self.security(&["certificate"], "", &[name, "--replace"]);
                let file = self.security_file(&format!("{name}.pem"));
                let chain = vec![CertificateDer::from_pem_file(&file).unwrap()];
                builder.with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(&file).unwrap()).unwrap()
            }
        };
        let connection = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
        let tcp = TcpStream::connect(("127.0.0.1", port)).unwrap();
        tcp.set_nodelay(true).unwrap();
        tcp.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        StreamOwned::new(connection, tcp)
    }

    /// A connection that has logged in with SASL/PLAIN.
    pub fn login(&self, i: usize, user: &str, password: &str) -> TlsClient {
        let mut client = self.connect_tls(self.nodes[i].kafka, None);
        assert_eq!(call_on(&mut client, 1, &SaslHandshakeRequest { mechanism: "PLAIN".into() }).error_code, 0);
        let request = SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0{password}").into() };
        let response = call_on(&mut client, 2, &request);
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
        client
    }
}
