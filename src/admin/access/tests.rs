//! HTTP access control: the rule table, session cookies and trusted proxies.

use super::client::Remote;
use super::cookie::{self, Cookies};
use super::login::{Authorization, parse_authorization};
use super::*;
use crate::tests::Fake;
use axum::Router;
use axum::body::Body;
use axum::http::HeaderMap;
use axum::routing::get;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;
use rand::prelude::*;
use rookery_base::principal::Principal;
use rookery_raft::ids::NodeId;
use rookery_raft::record::UserGroups;
use rookery_security::secret::ClusterSecret;
use std::net::IpAddr;

/// Stands for the user's stored password, on which a cookie depends.
const PASSWORD: Option<[u8; 32]> = Some([7; 32]);

/// Cookies that last 1,000 ms. Each byte of `keys` stands for one key of the cluster secret.
fn cookies(keys: &[u8]) -> Cookies {
    Cookies::new(Some(ClusterSecret::of(keys)), 1000, Default::default)
}

#[test]
fn every_route_has_a_rule() {
    let document = serde_json::to_value(crate::openapi::document()).unwrap();
    for (route, item) in document["paths"].as_object().unwrap() {
        for method in item.as_object().unwrap().keys().filter(|key| *key != "parameters") {
            let rule = table::rule(&method.to_uppercase(), route);
            assert!(rule.is_some(), "add {method} {route} to admin/access/table.rs");
            let is_public = route.starts_with("/health/") || route.starts_with("/admin/v1/login/oidc");
            assert_eq!(rule == Some(Rule::Public), is_public, "{route}");
        }
    }
}

#[tokio::test]
async fn an_undeclared_route_or_method_does_not_run() {
    let node = Arc::new(Fake::default());
    let callers = Arc::new(Callers::new(NodeId(1), node.clone(), node, None));
    let router: Router = Router::new()
        .route("/admin/v1/new", get(|| async {}))
        .route("/admin/v1/cluster", get(|| async {}).delete(|| async {}))
        .layer(axum::middleware::from_fn_with_state(callers, control));
    for (method, path, status) in
        [("GET", "/admin/v1/new", 403), ("DELETE", "/admin/v1/cluster", 405), ("HEAD", "/admin/v1/cluster", 200)]
    {
        let connection = Arc::new(ClientConnection::plaintext([127, 0, 0, 1].into()));
        let request = Request::builder().method(method).uri(path).extension(connection).body(Body::empty()).unwrap();
        assert_eq!(
            TowerToHyperService::new(router.clone()).call(request).await.unwrap().status(),
            status,
            "{method} {path}"
        );
    }
}

#[test]
fn a_cookie_ends_with_its_timeout_password_token_or_key() {
    let (cookie, _) = cookies(&[1]).issue(&Principal::user("alice"), PASSWORD, None, 0);
    let is_valid = |keys: &[u8], password, now_ms| cookies(keys).verify(&cookie, |_| password, now_ms).is_some();
    assert!(is_valid(&[1], PASSWORD, 999) && is_valid(&[2, 1], PASSWORD, 0));
    assert!(!is_valid(&[1], PASSWORD, 1000) && !is_valid(&[2], PASSWORD, 0));
    assert!(!is_valid(&[1], Some([8; 32]), 0) && !is_valid(&[1], None, 0));

    let node = Cookies::new(None, 1000, Default::default);
    let (cookie, _) = node.issue(&Principal::user("bob"), None, Some(500), 0);
    assert_eq!([499, 500].map(|now_ms| node.verify(&cookie, |_| None, now_ms).is_some()), [true, false]);
    assert!(Cookies::new(None, 1000, Default::default).verify(&cookie, |_| None, 0).is_none());
}

#[test]
fn a_logout_revokes_only_the_earlier_cookies_of_its_user() {
    let node = cookies(&[1]);
    let issue = |user| node.issue(&Principal::user(user), PASSWORD, None, 5).0;
    let [earlier, other] = ["alice", "bob"].map(issue);
    node.revoke("alice", None, 5);
    let validity = [earlier, other, issue("alice")].map(|cookie| node.verify(&cookie, |_| PASSWORD, 5).is_some());
    assert_eq!(validity, [false, true, true]);
}

#[test]
fn mutated_cookies_and_headers_never_authenticate() {
    const HEADER: &str = "basic YWxpY2U6YTpi";
    let is_alice = |header: &str| matches!(parse_authorization(header), Some(Authorization::Basic { user, password }) if user == "alice" && password.expose() == "a:b");
    assert!(is_alice(HEADER));
    let node = cookies(&[1]);
    let (cookie, _) = node.issue(&Principal::user("alice"), PASSWORD, None, 0);
    let mut random = StdRng::seed_from_u64(1);
    let mut mutate = |text: &str| {
        let start = random.random_range(0..text.len());
        let end = text.len().min(start + random.random_range(0..4usize));
        format!("{}{}{}", &text[..start], char::from(random.random::<u8>()), &text[end..])
    };
    for _ in 0..5000 {
        let mutated = mutate(&cookie);
        assert_eq!(node.verify(&mutated, |_| PASSWORD, 0).is_some(), mutated == cookie, "{mutated}");
        let mutated = mutate(HEADER);
        assert!(!is_alice(&mutated) || mutated.contains(&HEADER[6..]), "{mutated}");
    }
}

#[test]
fn only_a_trusted_proxy_names_the_client() {
    let remote = |peer: &str, forwarded: &str| {
        let mut headers = HeaderMap::new();
        headers.insert("x-forwarded-for", forwarded.parse().unwrap());
        headers.insert("x-forwarded-proto", "https".parse().unwrap());
        let is_trusted = |address: IpAddr| address.to_string().starts_with("10.");
        let remote = Remote::of(&ClientConnection::plaintext(peer.parse().unwrap()), &headers, is_trusted)?;
        Some((remote.address.to_string(), remote.is_confidential()))
    };
    assert_eq!(remote("192.0.2.1", "127.0.0.1"), Some(("192.0.2.1".to_owned(), false)));
    assert_eq!(remote("10.0.0.1", "127.0.0.1, 192.0.2.1:77, 10.0.0.2"), Some(("192.0.2.1".to_owned(), true)));
    assert_eq!(remote("10.0.0.1", "127.0.0.1, unknown"), None);
}

#[test]
fn the_largest_claim_fits_into_a_browsers_cookies_and_no_part_can_be_left_out() {
    let node = cookies(&[1]);
    let groups = UserGroups::new((0..1000).map(|number| format!("{number:016}"))).unwrap();
    let (value, _) = node.issue(&Principal::user("alice").claiming(groups.clone()), None, None, 0);
    let set = cookie::set(&value, 1000, true).0;
    assert!(set.iter().all(|(_, cookie)| cookie.len() <= 4096));
    let pairs: Vec<&str> = set.iter().map(|(_, cookie)| cookie.split_once(';').unwrap().0).collect();
    assert!(pairs.concat().len() + 4096 < crate::connections::BUFFER_BYTES);
    let verified = |pairs: &[&str]| {
        let headers =
            axum::http::HeaderMap::from_iter([(axum::http::header::COOKIE, pairs.join("; ").parse().unwrap())]);
        node.verify(&cookie::find(&headers)?, |_| None, 0).map(|(claims, _)| (claims.groups, claims.digests))
    };
    assert_eq!(verified(&pairs), Some(group_digests::shorten(&groups)));
    for missing in 0..pairs.len() {
        assert_eq!(verified(&[&pairs[..missing], &pairs[missing + 1..]].concat()), None);
    }
}
