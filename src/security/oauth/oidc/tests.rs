//! Tests the console's OIDC login against a mock provider, including responses that a correct one
//! never sends. `tests/console/oidc.spec.js` uses a real one.

use super::*;
use crate::oauth::tests::{jwk, token};
use rookery_base::config::Settings;
use serde_json::json;
use std::collections::BTreeMap;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

const ATTEMPT: &str = "attempt";

fn merged(mut object: Value, changes: &Value) -> Value {
    object.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    object
}

/// Returns the code as the ID token, or as `ID ACCESS`. Never responds to the code `hang`.
async fn token_endpoint(form: BTreeMap<String, String>) -> Value {
    assert_eq!([&form["client_id"], &form["client_secret"]], ["console", "a&b"]);
    if form["code"] == "hang" {
        std::future::pending::<()>().await;
    }
    let mut tokens = form["code"].split(' ');
    json!({"id_token": tokens.next(), "access_token": tokens.next()})
}

async fn respond(stream: TcpStream, metadata: Value) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head).await? > "\r\n".len() {}
    // An access token that is not signed holds the response of UserInfo.
    let bearer = head.lines().find_map(|line| line.split_once("Bearer ")).map(|(_, token)| token.to_owned());
    let user_info = bearer.and_then(|token| crate::oauth::decode::<Value>(&token));
    head.make_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut form = vec![0; length.unwrap_or(0)];
    stream.read_exact(&mut form).await?;
    let body = match head.split(" http/").next() {
        Some("get /.well-known/openid-configuration") => metadata,
        Some("get /keys") => json!({"keys": [jwk(1)]}),
        Some("get /userinfo") if user_info == Some(json!({})) => {
            return stream.write_all(b"HTTP/1.0 503 No\r\n\r\n").await;
        }
        Some("get /userinfo") => user_info.unwrap_or(json!({"sub": "alice"})),
        Some("post /token") => token_endpoint(form_urlencoded::parse(&form).into_owned().collect()).await,
        _ => return stream.write_all(b"HTTP/1.0 404 Not Found\r\n\r\n").await,
    };
    stream.write_all(format!("HTTP/1.0 200 OK\r\ncontent-type: application/json\r\n\r\n{body}").as_bytes()).await
}

/// A client of a provider on loopback whose metadata has `changes`.
async fn client(user_claim: &str, changes: &Value) -> Arc<OidcClient> {
    client_with(("http.oidc.user.claim", user_claim), changes).await
}

async fn client_with(setting: (&str, &str), changes: &Value) -> Arc<OidcClient> {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let issuer = format!("http://{}/", socket.local_addr().unwrap());
    let metadata = json!({
        "issuer": issuer, "authorization_endpoint": format!("{issuer}login?tenant=1"),
        "token_endpoint": format!("{issuer}token"), "jwks_uri": format!("{issuer}keys"),
        "userinfo_endpoint": format!("{issuer}userinfo"),
        "token_endpoint_auth_methods_supported": ["client_secret_post"],
    });
    let metadata = merged(metadata, changes);
    tokio::spawn(async move {
        while let Ok((stream, _)) = socket.accept().await {
            tokio::spawn(respond(stream, metadata.clone()));
        }
    });
    let settings = Settings::of(&[
        (ISSUER, issuer.as_str()),
        (CLIENT_ID, "console"),
        ("http.oidc.client.secret", "a&b"),
        setting,
        (groups::NAME, "groups"),
    ]);
    let client = OidcClient::new(&settings.node()).unwrap().unwrap();
    tokio::spawn(client.clone().run(CancellationToken::new()));
    client
}

fn id_token(client: &OidcClient, changes: &Value) -> String {
    token(1, &merged(json!({"iss": client.issuer, "aud": "console", "nonce": derive(ATTEMPT, "nonce")}), changes))
}

/// The user, or `None` if the login is refused.
async fn finish(client: &OidcClient, state_of: &str, code: &str) -> Option<String> {
    let state = derive(state_of, "state");
    match client
        .finish(&Callback { attempt: ATTEMPT, state: &state, code, redirect_uri: "", from: [127, 0, 0, 1].into() })
        .await
    {
        Ok(identity) => Some(identity.principal.name().to_owned()),
        Err(OidcError::Refused(_)) => None,
        Err(error) => panic!("{error:?}"),
    }
}

#[tokio::test]
async fn only_an_id_token_for_this_client_and_this_attempt_logs_in() {
    let client = client("sub", &json!({})).await;
    let valid = id_token(&client, &json!({"aud": ["console", "x"], "azp": "console"}));
    assert_eq!(finish(&client, ATTEMPT, &valid).await.unwrap(), "alice");
    assert_eq!(finish(&client, "another", &valid).await, None);
    assert_eq!(finish(&client, ATTEMPT, valid.trim_end_matches(|c| c != '.')).await, None);
    let invalid = json!({
        "nonce": [null, derive("another", "nonce")], "aud": [null, "x", ["console", "x"]], "azp": ["x"],
        "iss": [null, "x"], "exp": [2], "sub": [null],
    });
    for (claim, values) in invalid.as_object().unwrap() {
        for value in values.as_array().unwrap() {
            let token = id_token(&client, &json!({claim: value}));
            assert_eq!(finish(&client, ATTEMPT, &token).await, None, "{claim}: {value}");
        }
    }
}

#[tokio::test]
async fn an_id_token_names_all_groups_of_its_user_or_is_refused() {
    let client = client("sub", &json!({})).await;
    let code = id_token(&client, &json!({"groups": ["ops", "dev"]}));
    let state = derive(ATTEMPT, "state");
    let from = [127, 0, 0, 1].into();
    let callback = Callback { attempt: ATTEMPT, state: &state, code: &code, redirect_uri: "", from };
    let identity = client.finish(&callback).await.unwrap();
    assert!(identity.principal.claimed_groups().names().eq(["dev", "ops"]));
    for incomplete in [json!({"_claim_names": {"groups": "elsewhere"}}), json!({"groups": ["ops", 7]})] {
        assert_eq!(finish(&client, ATTEMPT, &id_token(&client, &incomplete)).await, None, "{incomplete}");
    }
}

#[tokio::test]
async fn an_email_address_is_a_user_name_only_if_it_is_verified() {
    let client = client("email", &json!({})).await;
    for (is_verified, user) in [(Some(true), Some("a@b")), (Some(false), None), (None, None)] {
        let token = id_token(&client, &json!({"email": "a@b", "email_verified": is_verified}));
        assert_eq!(finish(&client, ATTEMPT, &token).await.as_deref(), user);
    }
}

/// The user and its groups.
async fn log_in(client: &OidcClient, id_claims: &Value, access_token: &str) -> Result<String, OidcError> {
    let (code, state) = (format!("{} {access_token}", id_token(client, id_claims)), derive(ATTEMPT, "state"));
    let from = [127, 0, 0, 1].into();
    let callback = Callback { attempt: ATTEMPT, state: &state, code: &code, redirect_uri: "", from };
    let user = client.finish(&callback).await?.principal;
    Ok(Vec::from_iter([user.name()].into_iter().chain(user.claimed_groups().names())).join(" "))
}

fn with_user_info(response: &Value) -> String {
    BASE64.encode(response.to_string())
}

#[tokio::test]
async fn groups_that_the_id_token_lacks_come_from_the_same_user_or_are_unknown() {
    let client = client("sub", &json!({})).await;
    let signed = |key, user| token(key, &json!({"iss": client.issuer, "aud": "account", "sub": user, "groups": ["a"]}));
    for (access_token, expected) in [
        (with_user_info(&json!({"sub": "alice", "groups": ["b"]})), "alice b"),
        (with_user_info(&json!({"sub": "bob", "groups": []})), "alice (unknown)"),
        (signed(1, "alice"), "alice a"),
        (signed(1, "bob"), "alice (unknown)"),
        (signed(1, "alice").replace('.', ".x"), "alice (unknown)"),
    ] {
        assert_eq!(log_in(&client, &json!({}), &access_token).await.unwrap(), expected);
    }
    let outage = with_user_info(&json!({}));
    assert!(matches!(log_in(&client, &json!({}), &outage).await, Err(OidcError::Unavailable(_))));
    assert_eq!(log_in(&client, &json!({"groups": []}), &outage).await.unwrap(), "alice");
}

#[tokio::test]
async fn an_optional_claim_is_absent_only_if_user_info_describes_the_user() {
    let client = client_with(("sasl.oauthbearer.groups.claim.optional", "true"), &json!({})).await;
    for (user, expected) in [("alice", "alice"), ("bob", "alice (unknown)")] {
        assert_eq!(log_in(&client, &json!({}), &with_user_info(&json!({"sub": user}))).await.unwrap(), expected);
    }
}

#[tokio::test]
async fn an_email_address_is_verified_by_user_info_or_by_the_claim_of_entra_id() {
    let client = client("email", &json!({})).await;
    let thin = json!({"email": "a@b", "groups": []});
    for (id_claims, user_info, expected) in [
        (&thin, json!({"sub": "alice", "email": "c@d", "email_verified": true}), Some("c@d")),
        (&thin, json!({"sub": "alice", "email_verified": true}), None),
        (&thin, json!({"sub": "bob", "email": "a@b", "email_verified": true}), None),
        (&merged(thin.clone(), &json!({"xms_edov": true})), json!({"sub": "alice"}), Some("a@b")),
        (&merged(thin.clone(), &json!({"xms_edov": false})), json!({"sub": "alice", "email": "a@b"}), None),
    ] {
        let user = log_in(&client, id_claims, &with_user_info(&user_info)).await.ok();
        assert_eq!(user.as_deref(), expected, "{id_claims} {user_info}");
    }
}

#[tokio::test]
async fn the_login_url_is_new_each_time_and_has_no_secret() {
    let client = client("sub", &json!({})).await;
    let (attempt, url) = client.start("a&b").await.unwrap();
    assert!(url.contains("/login?tenant=1&") && url.contains("&redirect_uri=a%26b&"), "{url}");
    assert!(!url.contains(attempt.expose()) && !url.contains(&derive(attempt.expose(), "verifier")));
    assert_ne!(client.start("a&b").await.unwrap().1, url);
}

#[tokio::test]
async fn metadata_with_another_issuer_or_an_unsafe_endpoint_is_not_used() {
    for (name, value) in [
        ("issuer", "http://localhost"),
        ("authorization_endpoint", "javascript://localhost/"),
        ("authorization_endpoint", "http://login.invalid/"),
    ] {
        let client = client("sub", &json!({name: value})).await;
        assert!(client.start("").await.is_err() && client.finding().unwrap().cause.contains(name), "{value}");
    }
}

#[tokio::test]
async fn a_token_request_counts_towards_the_limits_after_its_client_has_left() {
    let client = client("sub", &json!({})).await;
    client.start("").await.unwrap();
    let began = Instant::now();
    while client.exchanges.available_permits() == EXCHANGES_MAX {
        assert!(timeout(Duration::from_millis(20), finish(&client, ATTEMPT, "hang")).await.is_err());
        assert!(began.elapsed() < Duration::from_secs(60), "the request did not keep its permit");
    }
    assert!(finish(&client, ATTEMPT, &id_token(&client, &json!({}))).await.is_some());
    assert!(began.elapsed() >= FAILURE_INTERVAL);
}

/// Only then are provider references in the client secret resolved.
#[test]
fn an_issuer_makes_a_node_a_secured_one() {
    assert!(Settings::of(&[(ISSUER, "http://localhost")]).secures_clients());
}

#[test]
fn incomplete_or_unsafe_settings_stop_the_start() {
    for (name, value) in [
        (ISSUER, ""),
        (ISSUER, "http://login.invalid"),
        (CLIENT_ID, ""),
        ("http.authentication", "none"),
        ("oauth.proxy.url", "socks5://user:hunter2@localhost:1"),
    ] {
        let mut pairs = BTreeMap::from([(ISSUER, "http://localhost"), (CLIENT_ID, "console")]);
        pairs.insert(name, value);
        let error = OidcClient::new(&Settings::of(&Vec::from_iter(pairs)).node()).err().unwrap().to_string();
        assert!(error.contains(name) && !error.contains("hunter2"), "{error}");
    }
}
