//! Bearer tokens, from the command line's token sources to both ports.

use super::commands::expect;
use super::{Client, PASSWORD, secured_node};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64, Engine};
use serde_json::{Value, json};
use std::fs;
use std::io::{Read, Write};
use std::net::TcpListener;

pub fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

/// A token for `admin`, signed with the key of `seed`. `provider` trusts only seed 1.
pub fn token(seed: u8, lifetime_s: i64) -> String {
    token_with(seed, lifetime_s, json!({}))
}

/// A token that [`provider`] accepts, with more claims.
pub fn claiming(subject: &str, mut claims: Value) -> String {
    claims["sub"] = json!(subject);
    token_with(1, 600, claims)
}

/// The file with a provider's key, and the settings that trust it.
pub fn provider() -> (tempfile::NamedTempFile, Vec<String>) {
    let jwks = tempfile::NamedTempFile::new().unwrap();
    let jwk = json!({ "kty": "OKP", "crv": "Ed25519", "kid": "1", "x": BASE64.encode(key(1).public_key()) });
    fs::write(&jwks, json!({ "keys": [jwk] }).to_string()).unwrap();
    let settings = vec![
        format!("sasl.oauthbearer.jwks.endpoint.url=file://{}", jwks.path().display()),
        "sasl.oauthbearer.expected.issuer=provider".to_owned(),
        "sasl.oauthbearer.expected.audience=kafka".to_owned(),
    ];
    (jwks, settings)
}

fn token_with(seed: u8, lifetime_s: i64, more: Value) -> String {
    let expiry = rookery_client::now_ms() / 1000 + lifetime_s;
    let mut claims = json!({ "iss": "provider", "aud": "kafka", "sub": "admin", "iat": expiry - 600, "exp": expiry });
    claims.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    let message = [json!({ "alg": "EdDSA", "kid": "1" }), claims].map(|part| BASE64.encode(part.to_string())).join(".");
    format!("{message}.{}", BASE64.encode(key(seed).sign(message.as_bytes())))
}

/// Serves one token, so a client must cache it. Returns the request.
fn serve_token(listener: &TcpListener) -> String {
    let (mut stream, _) = listener.accept().unwrap();
    let mut request = String::new();
    while !request.ends_with("grant_type=client_credentials") {
        assert_eq!((&stream).take(1).read_to_string(&mut request).unwrap(), 1);
    }
    let body = json!({ "access_token": token(1, 600), "expires_in": 600 }).to_string();
    write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len()).unwrap();
    request
}

#[test]
fn only_a_valid_token_logs_in() {
    let (_keys, mut settings) = provider();
    settings.push("sasl.enabled.mechanisms=OAUTHBEARER".to_owned());
    let cluster = secured_node(&Vec::from_iter(settings.iter().map(String::as_str)));
    let admin = Client::admin(&cluster, 0);
    let [valid, expired, forged] = [token(1, 600), token(1, -600), token(2, 600)]
        .map(|token| admin.with("authorization", &format!("Bearer {token}")));
    let hidden = token_with(1, 600, json!({ "profile": { "$serde_json::private::RawValue": "[]" } }));
    let hidden = admin.with("authorization", &format!("Bearer {hidden}"));
    for path in ["/metrics", "/subjects"] {
        let statuses = [&valid, &expired, &forged, &hidden].map(|client| client.send("GET", path, "").status);
        assert_eq!(statuses, [200, 401, 401, 401], "{path}");
    }
    assert_eq!(valid.ok("POST", "/admin/v1/login", "")["expires_at"], valid.get("/admin/v1/whoami")["expires_at"]);

    let run = |url: String, code, part| {
        let config = cluster.security_file("oauth.properties");
        let properties = format!(
            "security.protocol=SASL_SSL\nssl.ca.location={}\nsasl.mechanism=OAUTHBEARER\n\
             sasl.oauthbearer.token.endpoint.url={url}\n\
             sasl.jaas.config=M required clientId=\"cli\" clientSecret=\"{PASSWORD}\";",
            cluster.security_file("ca.pem").display()
        );
        fs::write(&config, properties).unwrap();
        expect(&cluster, &config, "acl check admin alter --cluster", code, part);
    };
    let file = cluster.security_file("token");
    for (seed, code, part) in [(1, 0, "allowed"), (2, 1, "SASL_AUTHENTICATION_FAILED")] {
        fs::write(&file, token(seed, 600) + "\n").unwrap();
        run(format!("file://{}", file.display()), code, part);
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/token", listener.local_addr().unwrap());
    let endpoint = std::thread::spawn(move || serve_token(&listener));
    run(url, 0, "allowed");
    assert!(endpoint.join().unwrap().contains(&BASE64_STANDARD.encode(format!("cli:{PASSWORD}"))));
}
