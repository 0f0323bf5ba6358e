//! Tests OAUTHBEARER: forged and invalid bearer tokens, and changes of the provider's keys.

use super::*;
use crate::sasl::client::ClientCredentials;
use crate::sasl::testing::{FROM, Fixture, damaged};
use crate::sasl::{Exchange, Mechanism};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaKeyPair};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE, BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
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

pub(super) fn jwk(id: u8) -> Value {
    json!({"kty": "OKP", "crv": "Ed25519", "kid": id.to_string(), "x": BASE64.encode(key(id).public_key())})
}

/// Valid claims with `changes`, in which null removes a claim.
fn unsigned(header: Value, changes: &Value) -> String {
    let mut claims =
        json!({"iss": "provider", "aud": "kafka", "sub": "alice", "iat": 1, "exp": unix_ms() / 1000 + 600});
    let fields = claims.as_object_mut().unwrap();
    fields.extend(changes.as_object().unwrap().clone());
    fields.retain(|_, value| !value.is_null());
    [header, claims].map(|part| BASE64.encode(part.to_string())).join(".")
}

fn signed(id: u8, message: &str) -> String {
    format!("{message}.{}", BASE64.encode(key(id).sign(message.as_bytes())))
}

pub(super) fn token(id: u8, changes: &Value) -> String {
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
    listener_with(&document, settings)
}

fn listener_with(document: &Value, settings: &[(&str, &str)]) -> Result<Fixture, ConfigError> {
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
        "exp": [null, "never", now - 400, 1e30], "nbf": ["x", now + 500], "iat": [null, "x", -1, now + 9000],
        "iss": [null, "x", 1, ["provider"]], "aud": [null, "x", [], ["kafka", 1]], "sub": [null, " ", " a", 1],
        "jti": [1],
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

/// The ways in which providers write an integer.
fn spellings(bytes: &[u8]) -> [String; 5] {
    let with_sign = [&[0], bytes].concat();
    [
        BASE64.encode(bytes),
        BASE64.encode(bytes.strip_prefix(&[0]).unwrap_or(bytes)),
        BASE64.encode(&with_sign),
        BASE64_URL_SAFE.encode(bytes),
        BASE64_STANDARD.encode(&with_sign) + "\r\n",
    ]
}

/// Whether a token with this signature is accepted. It must not hold for other claims.
async fn is_accepted(key: Value, algorithm: &str, sign: impl Fn(&str) -> Vec<u8>) -> bool {
    let f = listener_with(&json!({"keys": [key]}), &EXPECTED).unwrap();
    let [message, other] = ["alice", "bob"].map(|name| unsigned(json!({"alg": algorithm}), &json!({"sub": name})));
    let signature = BASE64.encode(sign(&message));
    assert_eq!(user(&f, &format!("{other}.{signature}")).await, None);
    user(&f, &format!("{message}.{signature}")).await.is_some()
}

#[tokio::test(start_paused = true)]
async fn rsa_keys_work_in_every_spelling_but_only_for_their_algorithm() {
    let key = RsaKeyPair::generate(aws_lc_rs::rsa::KeySize::Rsa2048).unwrap();
    let modulus = key.public_key().modulus().big_endian_without_leading_zero().to_vec();
    for (name, padding) in [
        ("RS256", &signature::RSA_PKCS1_SHA256),
        ("RS384", &signature::RSA_PKCS1_SHA384),
        ("RS512", &signature::RSA_PKCS1_SHA512),
        ("PS256", &signature::RSA_PSS_SHA256),
        ("PS384", &signature::RSA_PSS_SHA384),
        ("PS512", &signature::RSA_PSS_SHA512),
    ] {
        let sign = |message: &str| {
            let mut signature = vec![0; 256];
            key.sign(padding, &SystemRandom::new(), message.as_bytes(), &mut signature).unwrap();
            signature
        };
        for (n, e) in spellings(&modulus).into_iter().zip(spellings(&[1, 0, 1])) {
            assert!(is_accepted(json!({"kty": "RSA", "n": n, "e": e}), name, sign).await, "{name} {n}");
        }
        for (label, expected) in [("RS256", name == "RS256"), ("RSA", true), ("RSA-OAEP", false)] {
            let key = json!({"kty": "RSA", "n": BASE64.encode(&modulus), "e": "AQAB", "alg": label});
            assert_eq!(is_accepted(key, name, sign).await, expected, "{name} {label}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn ecdsa_keys_work_in_every_spelling() {
    for (name, curve, algorithm) in [
        ("ES256", "P-256", &signature::ECDSA_P256_SHA256_FIXED_SIGNING),
        ("ES384", "P-384", &signature::ECDSA_P384_SHA384_FIXED_SIGNING),
        ("ES512", "P-521", &signature::ECDSA_P521_SHA512_FIXED_SIGNING),
    ] {
        let mut keys = std::iter::repeat_with(|| EcdsaKeyPair::generate(algorithm).unwrap());
        let key = keys.find(|key| key.public_key().as_ref()[1] == 0).unwrap();
        let sign = |message: &str| key.sign(&SystemRandom::new(), message.as_bytes()).unwrap().as_ref().to_vec();
        let point = &key.public_key().as_ref()[1..];
        let (x, y) = point.split_at(point.len() / 2);
        for (x, y) in spellings(x).into_iter().zip(spellings(y)) {
            assert!(is_accepted(json!({"kty": "EC", "crv": curve, "x": x, "y": y}), name, sign).await, "{name} {x}");
        }
    }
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
        signed(1, &body(json!({"alg": "EdDSA", "cty": "JWT"}))),
        signed(1, &body(json!({"alg": "EdDSA", "b64": false}))),
        token(2, &json!({})),
        with_hmac("1", key(1).public_key().as_ref()),
        with_hmac("3", &[0; 3]),
    ];
    let document = json!({"keys": [jwk(1)]}).to_string();
    let rng = &mut rand::rngs::StdRng::seed_from_u64(0);
    for _ in 0..500 {
        forged.push(String::from_utf8_lossy(&damaged(valid.as_bytes(), rng)).into_owned());
        jwk::parse_set(&serde_json::from_slice(&damaged(document.as_bytes(), rng)).unwrap_or_default());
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
    assert!(has_key(&verifier, 1).await && verifier.keys.finding().unwrap().cause.contains("503"));
    serve(&socket, Some(2)).await;
    assert!(has_key(&verifier, 2).await && verifier.keys.finding().is_none());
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
