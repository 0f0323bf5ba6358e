//! Each object store's client, against a TLS server on loopback that lists an empty bucket.

use super::*;
use crate::harness::BINARY;
use rustls::pki_types::PrivateKeyDer;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;
use std::sync::Arc;

/// Returns the server's URL and its certificate.
fn empty_bucket() -> (String, String) {
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().self_signed(&key).unwrap();
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()));
    let config = Arc::new(config.unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("https://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        let body = "<ListBucketResult><Blobs/></ListBucketResult>";
        while let Ok((socket, _)) = listener.accept() {
            let mut tls = rustls::StreamOwned::new(rustls::ServerConnection::new(config.clone()).unwrap(), socket);
            if BufReader::new(&mut tls).lines().map_while(Result::ok).any(|line| line.is_empty()) {
                let length = body.len();
                write!(tls, "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}").unwrap();
            }
        }
    });
    (url, certificate.pem())
}

#[test]
fn each_client_verifies_a_private_ca_without_system_cas_and_skips_the_proxy_on_loopback() {
    let (endpoint, trusted) = empty_bucket();
    let (_, untrusted) = empty_bucket();
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    proxy.set_nonblocking(true).unwrap();
    for (url, credentials, variable) in [
        ("s3://b/p", "export AWS_ACCESS_KEY_ID=a # Zürich\nAWS_SECRET_ACCESS_KEY=hush", "HTTPS_PROXY"),
        ("az://b/p", "AZURE_STORAGE_ACCOUNT_NAME=a\nAZURE_STORAGE_SAS_TOKEN=sig=hush", "https_proxy"),
        ("gs://b/p", r#"{"private_key":"","private_key_id":"","client_email":"","disable_oauth":true}"#, "ALL_PROXY"),
    ] {
        let bucket = TestBucket { url: url.to_owned(), dir: tempfile::tempdir().unwrap() };
        let file = |name: &str, content: &str| {
            let path = bucket.dir.path().join(name);
            fs::write(&path, content).unwrap();
            format!("remote.storage.{name}.file={}", path.display())
        };
        for (authority, expected) in [
            (None, "set remote.storage.ca.file"),
            (Some(&untrusted), "invalid peer certificate"),
            (Some(&trusted), "no cluster has used"),
        ] {
            let authority = authority.map(|pem| file("ca", pem)).unwrap_or_default();
            let endpoint = format!("remote.storage.endpoint={endpoint}");
            bucket.configure(&[&endpoint, &file("credentials", credentials), &authority]);
            let mut command = Command::new(BINARY);
            command.args(["restore", "--dry-run", "--from", url, "--config", &bucket.config()]);
            command.env_clear().env("SSL_CERT_FILE", "/dev/null");
            command.env(variable, format!("http://{}", proxy.local_addr().unwrap()));
            let printed = String::from_utf8(command.output().unwrap().stderr).unwrap();
            assert!(printed.contains(expected) && !printed.contains("hush"), "{url}: {printed}");
            assert!(proxy.accept().is_err(), "{url}");
        }
    }
}
