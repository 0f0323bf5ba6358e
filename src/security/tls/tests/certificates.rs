//! Tests TLS with unusual client certificates, which OpenSSL has generated.

use super::*;
use rustls::pki_types::{CertificateDer, pem::PemObject};
use std::collections::BTreeMap;

/// The sections of `clients.pem` by their names.
fn sections() -> BTreeMap<String, String> {
    let text = std::fs::read_to_string(fixture("clients.pem")).unwrap();
    text.split("# ").filter_map(|part| part.split_once('\n')).map(|(name, pem)| (name.into(), pem.into())).collect()
}

#[tokio::test]
async fn a_certificate_is_admitted_or_refused_with_its_cause() {
    let pem = sections();
    let settings = [(KEY, &*pki().server), (TRUSTED, &pem["root"]), (options::CRL, &pem["crl"]), REQUIRED];
    let acceptor = listener(&settings).unwrap();
    for (name, cause) in [
        ("version-1", None),
        ("ca-true", None),
        ("sha1", None),
        ("any-usage", None),
        ("critical-policy", None),
        ("server-only-issuer", None),
        ("inside-directory", None),
        ("inside-uri", None),
        ("outside-directory", Some("permitted subtree violation")),
        ("outside-uri", Some("permitted subtree violation")),
        ("missing-policy", Some("no explicit policy")),
        ("version-1-issuer", Some("is not a CA")),
        ("no-cert-sign", Some("is not a CA")),
        ("too-deep", Some("path length")),
        ("weak-issuer", Some("has a key other than")),
        ("md5", Some("MD5")),
        ("server-only", Some("lacks clientAuth")),
        ("encipher-only", Some("lacks digitalSignature")),
        ("netscape-server", Some("lacks client in nsCertType")),
        ("unknown-critical", Some("unhandled critical extension")),
        ("empty-subject", Some(r#"user name for the certificate "" (issuer "CN=root""#)),
        ("revoked", Some("is revoked")),
    ] {
        for version in rustls::ALL_VERSIONS {
            let (_, server) = vouching::present(&acceptor, &pem[name], &pem["key"], version).await;
            match (server.err().map(|error| error.to_string()), cause) {
                (None, None) => {}
                (Some(error), Some(cause)) if error.contains(cause) => {
                    assert!(acceptor.certificate_problems()[0].ends_with(&error));
                }
                (error, _) => panic!("{name}: {error:?}"),
            }
        }
    }
    let problems = acceptor.certificate_problems();
    assert!(problems.iter().any(|text| text.contains("CN=ca-true") && text.contains("can sign for other users")));
}

#[tokio::test]
async fn a_version_1_server_certificate_is_valid_for_its_common_name() {
    let pem = sections();
    let keystore = pem["key"].clone() + &pem["version-1"];
    let settings = [(KEY, &*keystore), (TRUSTED, &pem["root"]), REQUIRED];
    let acceptor = listener(&settings).unwrap();
    assert!(connect(&acceptor, "version-1", &settings).await.is_ok());
    assert!(connect(&acceptor, "localhost", &settings).await.is_err());
}

#[test]
fn a_certificate_with_any_damaged_byte_is_refused() {
    let pem = sections();
    let [root, leaf] =
        ["root", "critical-policy"].map(|name| CertificateDer::from_pem_slice(pem[name].as_bytes()).unwrap());
    let trust = trust::Trust::new(vec![x509::Certificate::parse(&root).unwrap()]);
    let is_valid = |der: Vec<u8>| trust.verify(&der.into(), &[], trust::Purpose::Client, None, UnixTime::now()).is_ok();
    assert!(is_valid(leaf.to_vec()));
    for at in 0..leaf.len() {
        let mut damaged = leaf.to_vec();
        damaged[at] ^= 0x11;
        assert!(!is_valid(damaged) && !is_valid(leaf[..at].to_vec()), "{at}");
    }
}
