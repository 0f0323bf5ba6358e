//! Forged and invalid bearer tokens, and changes of the provider's keys.

use super::*;
use crate::security::sasl::client::ClientCredentials;
use crate::security::sasl::tests::{FROM, Fixture, damaged};
use crate::security::sasl::{Exchange, Mechanism};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use rand::SeedableRng;
use serde_json::json;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;
use tokio::time::Instant;

const EXPECTED: [(&str, &str); 2] = [("expected.issuer", "provider"), ("expected.audience", "kafka,queue")];

fn key(id: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[id; 32]).unwrap()
}

fn jwk(id: u8) -> Value {
    json!({"kty": "OKP", "crv": "Ed25519", "kid": id.to_string(), "x": BASE64.encode(key(id).public_key())})
}

/// Valid claims with `changes`, in which null removes a claim.
fn unsigned(header: Value, changes: &Value) -> String {
    let mut claims = json!({"iss": "provider", "aud": "kafka", "sub": "alice", "exp": unix_ms() / 1000 + 600});
    let fields = claims.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    [header, claims].map(|part| BASE64.encode(part.to_string())).join(".")
}

fn signed(id: u8, message: &str) -> String {
    format!("{message}.{}", BASE64.encode(key(id).sign(message.as_bytes())))
}

fn token(id: u8, changes: &Value) -> String {
    signed(id, &unsigned(json!({"alg": "EdDSA", "kid": id.to_string()}), changes))
}

/// Setting names are without `sasl.oauthbearer.`.
fn listener_at(url: &str, settings: &[(&str, &str)]) -> Result<Fixture, ConfigError> {
    let named: Vec<_> = settings.iter().map(|(name, value)| (format!("sasl.oauthbearer.{name}"), *value)).collect();
    let mut all = vec![("listener.name.a.sasl.enabled.mechanisms", "OAUTHBEARER"), (JWKS_URL, url)];
    all.extend(named.iter().map(|(name, value)| (name.as_str(), *value)));
    Fixture::new(&all)
}

/// Key 1 is for signatures, key 2 for encryption, and key 3 is symmetric.
fn listener(settings: &[(&str, &str)]) -> Result<Fixture, ConfigError> {
    let mut document = json!({"keys": [{"kty": "new"}, jwk(1), jwk(2), {"kty": "oct", "kid": "3", "k": "AAAA"}]});
    document["keys"][2]["use"] = "enc".into();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, document.to_string()).unwrap();
    listener_at(&format!("file://{}", file.path().display()), settings)
}

async fn user(f: &Fixture, token: &str) -> Option<String> {
    f.login(ClientCredentials::bearer(token)).await.ok().map(|identity| identity.principal.name().to_owned())
}

#[tokio::test]
async fn every_claim_of_a_bearer_token_is_checked() {
    let f = listener(&[EXPECTED[0], EXPECTED[1], ("clock.skew.seconds", "300")]).unwrap();
    let now = unix_ms() / 1000;
    for valid in [json!({"aud": ["x", "queue"]}), json!({"exp": now - 100}), json!({"nbf": now + 100})] {
        let identity = f.login(ClientCredentials::bearer(&token(1, &valid))).await.unwrap();
        let lifetime = f.server.session_lifetime(Mechanism::OAuthBearer, &identity).unwrap();
        assert!((100..=600).contains(&lifetime.as_secs()), "{valid}");
    }
    let invalid = json!({
        "exp": [null, "never", now - 400], "nbf": ["x", now + 500], "iss": [null, "x", 1], "aud": [null, "x", []],
        "sub": [null, " ", 1],
    });
    for (claim, values) in invalid.as_object().unwrap() {
        for value in values.as_array().unwrap() {
            assert_eq!(user(&f, &token(1, &json!({claim: value}))).await, None, "{claim}: {value}");
        }
    }
    let as_bob = format!("n,a=bob,\x01auth=Bearer {}\x01\x01", token(1, &json!({})));
    assert!(Exchange::First(Mechanism::OAuthBearer).step(&f.server, as_bob.as_bytes(), FROM).await.is_err());
    let by_email = listener(&[EXPECTED[0], EXPECTED[1], ("sub.claim.name", "email")]).unwrap();
    assert_eq!(user(&by_email, &token(1, &json!({"email": "a@b"}))).await.unwrap(), "a@b");
}

/// CVE-2026-110952.
#[tokio::test]
async fn issuer_and_audience_are_required_unless_they_are_waived() {
    for (kept, waiver, claim) in [(0, "allow.unverified.audience", "aud"), (1, "allow.unverified.issuer", "iss")] {
        assert!(listener(&[EXPECTED[kept]]).err().unwrap().to_string().contains(waiver));
        let f = listener(&[EXPECTED[kept], (waiver, "true")]).unwrap();
        assert!(user(&f, &token(1, &json!({claim: "x"}))).await.is_some());
        assert!(user(&f, &token(1, &json!({"iss": "x", "aud": "x"}))).await.is_none());
    }
}

/// CVE-2026-33557, and RFC 8725, section 2.1.
#[tokio::test(start_paused = true)]
async fn forged_and_damaged_tokens_are_refused() {
    let f = listener(&EXPECTED).unwrap();
    let body = |header| unsigned(header, &json!({}));
    let with_hmac = |id: &str, secret: &[u8]| {
        use aws_lc_rs::hmac::{HMAC_SHA256, Key, sign};
        let message = body(json!({"alg": "HS256", "kid": id}));
        format!("{message}.{}", BASE64.encode(sign(&Key::new(HMAC_SHA256, secret), message.as_bytes())))
    };
    let valid = signed(1, &body(json!({"alg": "EdDSA"})));
    assert!(user(&f, &valid).await.is_some());
    let mut forged = vec![
        body(json!({"alg": "none"})) + ".",
        body(json!({"alg": "EdDSA", "kid": "1"})) + ".",
        signed(9, &body(json!({"alg": "EdDSA", "kid": "1", "jwk": jwk(9)}))),
        signed(1, &body(json!({"alg": "EdDSA", "crit": ["x"], "x": 1}))),
        token(2, &json!({})),
        with_hmac("1", key(1).public_key().as_ref()),
        with_hmac("3", &[0; 3]),
    ];
    let document = json!({"keys": [jwk(1)]}).to_string();
    let rng = &mut rand::rngs::StdRng::seed_from_u64(0);
    for _ in 0..500 {
        forged.push(String::from_utf8_lossy(&damaged(valid.as_bytes(), rng)).into_owned());
        keys::parse(&damaged(document.as_bytes(), rng));
    }
    for token in forged {
        assert!(f.server.verify_bearer(&token, FROM).await.is_err(), "{token:?}");
    }
}

/// A JWKS endpoint on loopback, and a verifier that follows it.
async fn provider(more: &[(&str, &str)]) -> (TcpListener, Arc<JwtVerifier>) {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let f = listener_at(&format!("http://{}/", socket.local_addr().unwrap()), &[&EXPECTED, more].concat()).unwrap();
    let verifier = f.server.jwt.clone().unwrap();
    tokio::spawn(async move { f.server.jwt.as_ref().unwrap().keys.refresh().await });
    (socket, verifier)
}

/// Responds to the next load with one key, or with an error.
async fn serve(socket: &TcpListener, id: Option<u8>) {
    let (mut stream, _) = tokio::time::timeout(Duration::from_secs(60), socket.accept()).await.unwrap().unwrap();
    let mut lines = BufReader::new(&mut stream).lines();
    while !lines.next_line().await.unwrap().unwrap().is_empty() {}
    let (status, body) = id.map_or((503, String::new()), |id| (200, json!({"keys": [jwk(id)]}).to_string()));
    let response = format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).await.unwrap();
}

async fn has_key(verifier: &JwtVerifier, id: u8) -> bool {
    verifier.keys_for(&token(id, &json!({}))).await.is_ok()
}

#[tokio::test]
async fn keys_are_refreshed_and_outlast_an_outage_of_the_provider() {
    let (socket, verifier) = provider(&[
        ("jwks.endpoint.refresh.ms", "10"),
        ("jwks.endpoint.retry.backoff.ms", "900000"),
        ("jwks.endpoint.retry.backoff.max.ms", "150"),
    ])
    .await;
    let began = Instant::now();
    for id in [None, Some(1), None, None] {
        serve(&socket, id).await;
    }
    assert!(began.elapsed() >= Duration::from_millis(300));
    assert!(has_key(&verifier, 1).await && verifier.keys.warning().unwrap().contains("503"));
    serve(&socket, Some(2)).await;
    assert!(has_key(&verifier, 2).await && verifier.keys.warning().is_none());
    assert!(!tokio::join!(has_key(&verifier, 1), serve(&socket, Some(2))).0, "a withdrawn key still works");
}

#[tokio::test]
async fn an_unknown_key_id_causes_a_load_at_a_limited_rate() {
    let (socket, verifier) = provider(&[]).await;
    let began = Instant::now();
    for id in [1, 2] {
        assert!(tokio::join!(has_key(&verifier, id), serve(&socket, Some(id))).0);
    }
    assert!(began.elapsed() >= Duration::from_secs(2));
}
