//! Serving the console's static files: redirects, headers, compression and caching.

use super::*;
use crate::tests::{Fake, get_of, post_of, response_from};
use axum::body::to_bytes;
use axum::http::Request;
use axum::http::request::Builder;
use flate2::read::GzDecoder;
use std::io::read_to_string;

async fn send(request: Builder) -> Response {
    serve(request.body(()).unwrap().into_parts().0).await
}

#[tokio::test]
async fn the_root_redirects_to_the_console_with_a_relative_url() {
    for path in ["/", "/console"] {
        let response = response_from(Fake::default(), &get_of(path)).await;
        assert!(response.starts_with("HTTP/1.1 307") && response.contains("location: console/\r\n"), "{response}");
    }
}

#[tokio::test]
async fn files_have_their_content_type_and_a_strict_policy() {
    for (file, kind) in [("", "text/html"), ("lib/api.js", "text/javascript"), ("vendor/uplot/LICENSE", "text/plain")] {
        let response = response_from(Fake::default(), &get_of(&format!("/console/{file}"))).await;
        let (head, _) = response.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 200") && head.contains(&format!("content-type: {kind}")), "{head}");
        assert!(head.contains("content-security-policy: default-src 'none'") && !head.contains("unsafe"), "{head}");
        assert!(head.contains("x-content-type-options: nosniff"), "{head}");
    }
}

#[tokio::test]
async fn other_files_methods_and_hosts_are_refused() {
    let files = ["missing.js", "lib", "vendor/README.md", "../console/main.js", "./main.js", "lib//api.js", "%ff.js"];
    let mut cases = files.map(|file| (get_of(&format!("/console/{file}")), 404)).to_vec();
    cases.push((post_of("/console/", "content-type: application/json\r\n", ""), 405));
    cases.push((get_of("/console/").replace("host: n", "host: other.example"), 403));
    for (request, status) in cases {
        let response = response_from(Fake::default(), &request).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {status}")), "{request}{response}");
        assert!(response.contains("application/problem+json"), "{response}");
    }
}

#[tokio::test]
async fn a_file_is_compressed_only_for_a_client_that_accepts_gzip() {
    let accepting = |codings: &str| send(Request::get("/console/").header(header::ACCEPT_ENCODING, codings));
    let plain = accepting("br, gzip; q=0").await;
    let gzip = accepting("br, gzip").await;
    assert!(!plain.headers().contains_key(header::CONTENT_ENCODING));
    assert_eq!(gzip.headers()[header::CONTENT_ENCODING], "gzip");
    let plain = to_bytes(plain.into_body(), usize::MAX).await.unwrap();
    let gzip = to_bytes(gzip.into_body(), usize::MAX).await.unwrap();
    assert_eq!(read_to_string(GzDecoder::new(&gzip[..])).unwrap(), plain);
}

#[tokio::test]
async fn an_unchanged_file_is_not_sent_again() {
    let etag = send(Request::get("/console/")).await.headers()[header::ETAG].clone();
    for (path, status) in [("/console/", StatusCode::NOT_MODIFIED), ("/console/main.js", StatusCode::OK)] {
        assert_eq!(send(Request::get(path).header(header::IF_NONE_MATCH, &etag)).await.status(), status);
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_without_a_login_is_reused_until_its_deadline_nears() {
    let connection = Arc::new(ClientConnection::plaintext([127, 0, 0, 1].into()));
    let is_closed = async || {
        send(Request::get("/console/").extension(connection.clone())).await.headers().contains_key(header::CONNECTION)
    };
    assert!(!is_closed().await);
    tokio::time::advance(LOGIN_TIME * 3 / 4).await;
    assert!(is_closed().await);
    assert!(!connection.admitted.is_cancelled(), "a public file is not a login");
    // A login cancels this token, which lifts the deadline.
    connection.admitted.cancel();
    assert!(!is_closed().await);
}
