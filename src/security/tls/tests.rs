//! Tests TLS between a listener and a client, over loopback.

mod certificates;
mod revocation;
mod vouching;

use super::authority::Authority;
use super::store::{Input, Store};
use super::*;
use rand::prelude::*;
use rookery_base::clock;
use rookery_base::config::{ServerConfig, Settings};
use rustls::pki_types::UnixTime;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

const KEYSTORE: &str = "ssl.keystore.location";
const TRUSTSTORE: &str = "ssl.truststore.location";
const KEY: &str = "ssl.keystore.key";
const TRUSTED: &str = "ssl.truststore.certificates";
const REQUIRED: (&str, &str) = ("ssl.client.auth", "required");
const DAY: Duration = Duration::from_hours(24);

type Pairs<'a> = &'a [(&'a str, &'a str)];

fn fixture(name: &str) -> String {
    format!("{}/../../tests/fixtures/tls/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// A CA and keystores that it has issued, in PEM.
struct Pki {
    ca: String,
    server: String,
    alice: String,
    expired: String,
}

fn pki() -> Pki {
    let expires = clock::now() + 30 * DAY;
    let authority = Authority::create(expires).unwrap();
    let issue = |name, hosts: &[String], expires| authority.issue(name, hosts, expires).unwrap().expose().to_owned();
    Pki {
        ca: authority.certificate.clone(),
        server: issue("node", &["localhost".to_owned()], expires),
        alice: issue("alice", &[], expires),
        expired: issue("old", &[], clock::now() - Duration::from_secs(60)),
    }
}

/// The key and the certificates of a keystore.
fn split(keystore: &str) -> (&str, &str) {
    keystore.split_at(keystore.find("-----BEGIN CERT").unwrap())
}

fn listener(settings: Pairs) -> Result<Arc<Acceptor>, String> {
    let config = ServerConfig::new(Settings::of(&[&[("listeners", "SSL://127.0.0.1:1")], settings].concat()));
    let acceptors = Acceptors::new(&config.unwrap()).map_err(|error| error.to_string())?;
    Ok(acceptors.listener("SSL").unwrap().clone())
}

async fn sockets() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    (TcpStream::connect(listener.local_addr().unwrap()).await.unwrap(), listener.accept().await.unwrap().0)
}

async fn connect(acceptor: &Acceptor, host: &str, client: Pairs<'_>) -> Result<(TlsStream, Accepted), HandshakeError> {
    let get = |name: &str| client.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string());
    let client = ClientTls::new(&get).unwrap();
    let (near, far) = sockets().await;
    let (connected, accepted) = tokio::join!(client.connect(host, near), acceptor.accept(far));
    accepted.map(|accepted| (connected.unwrap(), accepted))
}

/// The client's user name, `anonymous` or `refused`.
async fn user(acceptor: &Acceptor, client: Pairs<'_>) -> String {
    match connect(acceptor, "localhost", client).await {
        Ok((_, accepted)) => accepted.principal.as_ref().map_or("anonymous", |principal| principal.name()).to_owned(),
        Err(error) if error.is_refusal() => "refused".to_owned(),
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn a_trusted_client_certificate_names_the_principal() {
    let [own, foreign] = [pki(), pki()];
    let sasl = ("listener.security.protocol.map", "SSL:SASL_SSL");
    let rules = "ssl.principal.mapping.rules";
    for (settings, expected) in [
        (&[][..], ["anonymous"; 3]),
        (&[("ssl.client.auth", "requested")], ["CN=alice", "anonymous", "refused"]),
        (&[REQUIRED, (rules, "RULE:^CN=(.*)$/$1/U")], ["ALICE", "refused", "refused"]),
        (&[REQUIRED, (rules, "RULE:^CN=bob$/bob/")], ["refused"; 3]),
        (&[sasl, REQUIRED], ["anonymous"; 3]),
        (&[sasl, ("listener.name.ssl.ssl.client.auth", "required")], ["anonymous", "refused", "refused"]),
    ] {
        let acceptor = listener(&[&[(KEY, &*own.server), (TRUSTED, &own.ca)], settings].concat()).unwrap();
        for (keystore, expected) in [&own.alice, "", &foreign.alice].into_iter().zip(expected) {
            assert_eq!(user(&acceptor, &[(TRUSTED, &own.ca), (KEY, keystore)]).await, expected, "{settings:?}");
        }
    }
}

#[tokio::test]
async fn an_expired_client_certificate_gets_the_standard_alert() {
    let own = pki();
    let acceptor = listener(&[(KEY, &own.server), (TRUSTED, &own.ca), REQUIRED]).unwrap();
    let (client, server) = vouching::present(&acceptor, &own.expired, &own.expired, &rustls::version::TLS13).await;
    assert!(server.is_err_and(|error| error.is_refusal()));
    assert!(client.unwrap().read_u8().await.unwrap_err().to_string().contains("CertificateExpired"));
}

#[tokio::test]
async fn a_client_that_skips_the_host_name_still_checks_the_issuer() {
    let own = pki();
    let acceptor = listener(&[(KEY, &own.server)]).unwrap();
    for (ca, algorithm, connects) in [(&own.ca, "https", false), (&own.ca, "", true), (&pki().ca, "", false)] {
        let client = [(TRUSTED, ca.as_str()), ("ssl.endpoint.identification.algorithm", algorithm)];
        assert_eq!(connect(&acceptor, "127.0.0.1", &client).await.is_ok(), connects);
    }
}

#[tokio::test]
async fn stores_from_keytool_and_openssl_work() {
    // As Java's X500Principal prints it.
    const SUBJECT: &str = r"1.2.840.113549.1.9.1=#16037a4078,CN=Zoë,L=\ x\ ,OU=a\=b \#1+UID=7,O=Rook\, Inc.,DC=org";
    for (keys, trust) in [
        ("keytool.p12", "keytool-trust.p12"),
        ("openssl.p12", "openssl-trust.p12"),
        ("openssl-legacy.p12", "openssl-trust.p12"),
        ("encrypted.pem", "openssl-trust.p12"),
        ("keytool.jks", "keytool-trust.jks"),
        ("keytool.jceks", "keytool.jceks"),
        ("PBE-SHA1-3DES.pem", "keytool-trust.jks"),
        ("PBE-SHA1-RC2-128.pem", "keytool-trust.jks"),
        ("PBE-MD5-DES.pem", "keytool-trust.jks"),
    ] {
        let [keys, trust] = [keys, trust].map(fixture);
        let passwords =
            ["ssl.key.password", "ssl.keystore.password", "ssl.truststore.password"].map(|name| (name, "hunter2"));
        let settings = [[(KEYSTORE, &*keys), (TRUSTSTORE, &trust), REQUIRED], passwords].concat();
        assert_eq!(user(&listener(&settings).unwrap(), &settings).await, SUBJECT, "{keys}");
    }
}

#[tokio::test]
async fn pem_text_in_a_setting_needs_no_line_breaks() {
    let own = pki();
    let [server, ca] = [own.server.replace('\n', ""), own.ca.replace('\n', " ")];
    let (key, chain) = split(&server);
    let acceptor =
        listener(&[(KEY, key), ("ssl.keystore.certificate.chain", chain), (TRUSTED, &ca), REQUIRED]).unwrap();
    assert_eq!(user(&acceptor, &[(TRUSTED, &ca), (KEY, &own.alice)]).await, "CN=alice");
}

#[tokio::test]
async fn only_the_enabled_versions_and_cipher_suites_are_negotiated() {
    let own = pki();
    for (name, enabled, other) in [
        ("ssl.enabled.protocols", "TLSv1.2,TLSv1.1", "TLSv1.3"),
        ("ssl.enabled.protocols", "TLSv1.3", "TLSv1.2"),
        ("ssl.cipher.suites", "TLS_AES_256_GCM_SHA384", "TLS_AES_128_GCM_SHA256"),
        ("ssl.cipher.suites", "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384", "TLS_AES_256_GCM_SHA384"),
    ] {
        let acceptor = listener(&[(KEY, &own.server), (name, enabled)]).unwrap();
        assert_eq!(user(&acceptor, &[(TRUSTED, &own.ca)]).await, "anonymous", "{enabled}");
        assert_eq!(user(&acceptor, &[(TRUSTED, &own.ca), (name, other)]).await, "refused", "{enabled}");
    }
}

#[test]
fn unusable_settings_are_refused_without_showing_a_secret() {
    let own = pki();
    let key = split(&own.server).0;
    for (settings, cause) in [
        (&[(KEY, own.expired.as_str())][..], "is valid only from"),
        (&[(KEY, &[key, split(&own.alice).1].concat())], "no certificate matches"),
        (&[(KEY, &own.ca)], "no private key"),
        (&[(KEY, &own.server[..own.server.len() - 99])], "incomplete"),
        (&[(KEY, "hunter2")], "neither PEM nor PKCS12"),
        (&[(KEY, key), (KEYSTORE, "a")], "are both set"),
        (&[(KEY, &own.server), REQUIRED], "needs ssl.truststore.location"),
        (&[(KEYSTORE, key)], "no certificate matches"),
        (&[(KEYSTORE, &fixture("missing"))], "cannot be read"),
        (&[(KEYSTORE, &fixture("keytool-trust.jks"))], "no private key"),
        (&[(KEYSTORE, &fixture("keytool.jks")), ("ssl.keystore.password", "hunter3")], "password is wrong"),
        (&[(KEYSTORE, &fixture("keytool.jks")), ("ssl.key.password", "hunter3")], "ssl.key.password is wrong"),
        (&[(KEYSTORE, &fixture("keytool.jceks")), ("ssl.key.password", "hunter3")], "ssl.key.password is wrong"),
        (&[(KEY, &own.server), (options::CRL, "a")], "a listener with ssl.client.auth"),
        (&[(KEY, &own.server), (TRUSTED, &own.ca), REQUIRED, (options::CRL, &own.ca)], "no revocation list"),
        (&[(KEYSTORE, &fixture("openssl.p12")), ("ssl.keystore.password", "hunter3")], "password is wrong"),
        (&[(KEYSTORE, &fixture("encrypted.pem")), ("ssl.key.password", "hunter3")], "password is wrong"),
        (&[("ssl.client.auth", "true")], "`required`"),
        (&[("ssl.enabled.protocols", "TLSv1.1")], "must include"),
        (&[("ssl.cipher.suites", "TLS_RSA_WITH_AES_128_CBC_SHA")], "needs one of"),
        (&[("ssl.provider", "BCFIPS")], "cannot be loaded"),
    ] {
        let error = listener(settings).err().expect(cause);
        assert!(error.contains(cause) && !error.contains("hunter") && !error.contains("BEGIN"), "{error}");
    }
}

#[tokio::test]
async fn a_reload_waits_for_a_valid_truststore_and_closes_only_the_connections_of_a_removed_ca() {
    let [old, new] = [pki(), pki()];
    let directory = tempfile::tempdir().unwrap();
    let [keys, trust] = ["keys", "trust"].map(|name| directory.path().join(name).display().to_string());
    let write = |keystore: &str, ca: &str| std::fs::write(&keys, keystore).and(std::fs::write(&trust, ca)).unwrap();
    write(&old.server, &old.ca);
    let acceptor = listener(&[(KEYSTORE, &keys), (TRUSTSTORE, &trust), REQUIRED]).unwrap();
    write(&new.server, "");
    acceptor.reload();
    assert!(acceptor.findings(UnixTime::now())[0].cause.contains("previous version stays in use"));
    let (mut client, mut server) =
        connect(&acceptor, "localhost", &[(TRUSTED, &old.ca), (KEY, &old.alice)]).await.unwrap();

    let (_client, mut removed) =
        connect(&acceptor, "localhost", &[(TRUSTED, &old.ca), (KEY, &old.alice)]).await.unwrap();
    write(&new.server, &format!("{}{}", old.ca, new.ca));
    acceptor.reload();
    client.write_all(b"still open").await.unwrap();
    drop(client);
    let mut received = String::new();
    server.stream.read_to_string(&mut received).await.unwrap();
    assert_eq!(received, "still open");
    let (_renewed, mut kept) = connect(&acceptor, "localhost", &[(TRUSTED, &new.ca), (KEY, &new.alice)]).await.unwrap();

    write(&new.server, &new.ca);
    acceptor.reload();
    assert!(acceptor.findings(UnixTime::now()).is_empty());
    assert_eq!(user(&acceptor, &[(TRUSTED, &new.ca), (KEY, &new.alice)]).await, "CN=alice");
    assert_eq!(user(&acceptor, &[(TRUSTED, &new.ca), (KEY, &old.alice)]).await, "refused");
    assert!(removed.stream.write_u8(1).await.is_err());
    assert!(kept.stream.write_u8(1).await.is_ok());

    for (days, warning) in [(20, "expires within 10 days"), (31, "has expired")] {
        let later = UnixTime::since_unix_epoch(clock::unix_time() + days * DAY);
        assert!(acceptor.findings(later)[0].cause.contains(warning));
    }
}

#[tokio::test]
async fn stalled_handshakes_hold_no_turn() {
    let own = pki();
    let acceptor = listener(&[(KEY, &own.server)]).unwrap();
    for _ in 0..50 {
        let (mut near, far) = sockets().await;
        near.write_all(&[22, 3, 1]).await.unwrap();
        let acceptor = acceptor.clone();
        tokio::spawn(async move { (acceptor.accept(far).await.is_ok(), near) });
    }
    let name = tokio::time::timeout(Duration::from_secs(60), user(&acceptor, &[(TRUSTED, &own.ca)])).await;
    assert_eq!(name.unwrap(), "anonymous");
}

#[test]
fn damaged_pem_and_subjects_never_panic() {
    let pem = std::fs::read_to_string(fixture("encrypted.pem")).unwrap();
    let certificates = pem.split("-----BEGIN ENCRYPTED").next().unwrap();
    let store = Store {
        inputs: vec![Input { setting: TRUSTED, value: certificates.into() }],
        password: None,
        key_password: None,
    };
    let mut rng = StdRng::seed_from_u64(1);
    let mut names = std::collections::BTreeSet::new();
    for _ in 0..1000 {
        let mut contents = store.read().unwrap();
        *contents[0].choose_mut(&mut rng).unwrap() = *b"-\n=\xFFAQZaz09+".choose(&mut rng).unwrap();
        for entry in store.trusted(&contents).unwrap_or_default() {
            names
                .extend(store::parse(&entry.der).map(|certificate| subject::distinguished_name(certificate.subject())));
        }
    }
    assert!(names.len() > 20);
}

#[test]
fn a_pem_file_in_utf16_is_read() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let pem = format!("\u{feff}{}", pki().server.replace('\n', "\r\n"));
    std::fs::write(&file, pem.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>()).unwrap();
    assert_eq!(listener(&[(KEYSTORE, file.path().to_str().unwrap())]).err(), None);
}

#[test]
fn a_truncated_or_damaged_jks_store_never_panics() {
    let intact = std::fs::read(fixture("keytool.jks")).unwrap();
    assert_eq!(jks::parse(&intact, None).unwrap()[0].chain.len(), 2);
    for at in 0..intact.len() {
        assert!(jks::parse(&intact[..at], None).is_err());
        let mut damaged = intact.clone();
        damaged[at] ^= 0xFF;
        assert!(jks::parse(&damaged, Some(&"hunter2".into())).is_err());
        let _ = jks::parse(&damaged, None);
    }
}

#[tokio::test]
async fn an_unchanged_keystore_moves_to_its_next_key_on_expiry() {
    let own = pki();
    let expires = clock::now() + Duration::from_secs(2);
    let old = vouching::Holder::with("old", None, |params| params.not_after = expires.into());
    let acceptor = listener(&[(KEY, &(old.keystore + &own.server))]).unwrap();
    while user(&acceptor, &[(TRUSTED, &own.ca)]).await == "refused" {
        assert!(clock::now() < expires + Duration::from_secs(60));
        tokio::time::sleep(Duration::from_millis(200)).await;
        acceptor.reload();
    }
}

#[tokio::test]
async fn a_key_whose_certificate_has_expired_is_skipped() {
    let own = pki();
    let acceptor = listener(&[(KEY, &(own.expired + &own.server))]).unwrap();
    assert_eq!(user(&acceptor, &[(TRUSTED, &own.ca)]).await, "anonymous");
}

#[tokio::test]
async fn separate_key_and_certificate_files_renew_once_both_match() {
    let [old, new] = [pki(), pki()];
    let directory = tempfile::tempdir().unwrap();
    let [key, chain] = ["tls.key", "tls.crt"].map(|name| directory.path().join(name).display().to_string());
    let reference = |name: &str| format!("${{dir:{}:{name}}}", directory.path().display());
    for settings in [
        &[("ssl.key.location", key.as_str()), ("ssl.certificate.location", &chain)][..],
        &[
            ("config.providers", "dir"),
            ("config.providers.dir.class", "org.apache.kafka.common.config.provider.DirectoryConfigProvider"),
            ("listener.name.ssl.ssl.keystore.key", &reference("tls.key")),
            ("ssl.keystore.certificate.chain", &reference("tls.crt")),
        ],
    ] {
        std::fs::write(&key, split(&old.server).0).unwrap();
        std::fs::write(&chain, split(&old.server).1).unwrap();
        let acceptor = listener(settings).unwrap();
        for (file, content, served, warnings) in
            [(&key, split(&new.server).0, &old, 1), (&chain, split(&new.server).1, &new, 0)]
        {
            std::fs::write(file, content).unwrap();
            acceptor.reload();
            assert_eq!(user(&acceptor, &[(TRUSTED, &served.ca)]).await, "anonymous");
            assert_eq!(acceptor.findings(UnixTime::now()).len(), warnings);
        }
    }
}
