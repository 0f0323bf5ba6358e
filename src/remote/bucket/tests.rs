//! Tests [`Bucket`] over memory, a directory and a mock HTTP server: retries and error
//! classification.

use super::*;
use crate::probe;
use crate::testing::FaultyBucket;
use futures_util::future::join_all;
use rookery_base::config::Settings;
use std::fs;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};

const CONTENT: Bytes = Bytes::from_static(b"content");

fn open(url: &str, more: &[(&str, &str)]) -> Bucket {
    let mut pairs = vec![("remote.storage.url", url), ("remote.storage.restore.key", "unused")];
    pairs.extend_from_slice(more);
    Bucket::open(&RemoteSettings::new(&Settings::of(&pairs)).unwrap().unwrap()).unwrap()
}

#[tokio::test]
async fn memory_and_a_directory_behave_alike() {
    let root = tempfile::tempdir().unwrap();
    for bucket in [FaultyBucket::new(0).bucket(), open(&format!("file://{}", root.path().display()), &[])] {
        probe::read_write(&bucket).await.unwrap();
        bucket.put("a/10/x", vec![CONTENT, CONTENT]).await.unwrap();
        bucket.copy("a/10/x", "a/1/x").await.unwrap();
        assert_eq!(bucket.folders("a").await.unwrap(), ["1", "10"]);
        assert_eq!(bucket.list("a/1").await.unwrap(), [ListedObject { key: "a/1/x".to_owned(), bytes: 14 }]);
        for range in [10..15, 14..15] {
            assert!(matches!(bucket.get_range("a/1/x", range).await, Err(RemoteError::Damaged { .. })));
        }
        assert!(matches!(bucket.get("a/1/x", 13).await, Err(RemoteError::Damaged { .. })));
        bucket.delete(vec!["absent".to_owned(), "a/1/x".to_owned()]).await.unwrap();
        assert!(matches!(bucket.get("a/1/x", 14).await, Err(RemoteError::Missing { .. })));
        assert_eq!(bucket.stats().errors, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_create_recognizes_its_own_write_after_a_lost_response() {
    let faulty = FaultyBucket::new(0);
    let bucket = faulty.bucket();
    faulty.set_loss(1.0);
    assert!(matches!(bucket.create("x", CONTENT).await, Err(RemoteError::Unavailable(_))));
    assert_eq!(bucket.stats().errors, 4);
    faulty.set_loss(0.0);
    assert!(matches!(bucket.create("x", "another".into()).await, Err(RemoteError::Exists { .. })));
    bucket.create("x", CONTENT).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_patient_handle_repeats_each_request_up_to_its_limit() {
    let faulty = FaultyBucket::new(0);
    let reports = Arc::new(Mutex::new(0));
    let counter = reports.clone();
    let bucket = faulty.bucket().retrying(Duration::from_secs(60), move |_| *counter.lock() += 1);
    for (seconds, succeeds) in [(50, true), (50, true), (70, false)] {
        faulty.set_down(true);
        let outage = async {
            sleep(Duration::from_secs(seconds)).await;
            faulty.set_down(false);
        };
        assert_eq!(tokio::join!(bucket.put("x", vec![CONTENT]), outage).0.is_ok(), succeeds);
    }
    assert!(matches!(bucket.get("absent", 1).await, Err(RemoteError::Missing { .. })));
    assert!(*reports.lock() > 0 && bucket.stats().requests < 70);
}

#[tokio::test]
async fn a_missing_mount_is_an_outage() {
    let parent = tempfile::tempdir().unwrap();
    let root = parent.path().join("mount");
    let bucket = open(&format!("file://{}", root.display()), &[]);
    assert!(matches!(bucket.create("owner/1", CONTENT).await, Err(RemoteError::Unavailable(_))));
    fs::create_dir(&root).unwrap();
    assert!(matches!(bucket.create("topics/x", CONTENT).await, Err(RemoteError::Unavailable(_))));
    bucket.create("owner/1", CONTENT).await.unwrap();
    bucket.create("topics/x", CONTENT).await.unwrap();
}

#[tokio::test]
async fn only_old_staging_files_are_removed() {
    let root = tempfile::tempdir().unwrap();
    let folder = root.path().join("a");
    fs::create_dir(&folder).unwrap();
    for name in ["x", "x#1"] {
        fs::File::create(folder.join(name)).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    fs::write(folder.join("x#2"), "").unwrap();
    open(&format!("file://{}", root.path().display()), &[]).remove_leftovers("a").await.unwrap();
    assert_eq!(["x", "x#1", "x#2"].map(|name| folder.join(name).exists()), [true, false, true]);
}

/// A bucket whose server gives every request the same response. Its secrets contain `hush`.
async fn responding(url: &str, status: u16, body: &str) -> (Bucket, tempfile::NamedTempFile) {
    let file = tempfile::NamedTempFile::new().unwrap();
    let credentials = "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=hush\nAWS_SESSION_TOKEN=hush\n\
                       AZURE_STORAGE_ACCOUNT_NAME=a\nAZURE_STORAGE_SAS_TOKEN=sig=hush";
    let google = r#"{"private_key":"","private_key_id":"","client_email":"","disable_oauth":true}"#;
    fs::write(file.path(), if url.starts_with("gs:") { google } else { credentials }).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    let headers = "Connection: close\r\nContent-Type: multipart/mixed; boundary=part";
    let response = format!("HTTP/1.1 {status} hush\r\n{headers}\r\n\r\n{body}");
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let mut lines = BufReader::new(socket).lines();
            let mut length = 0;
            while let Some(line) = lines.next_line().await.unwrap().filter(|line| !line.is_empty()) {
                length = line.strip_prefix("content-length: ").map_or(length, |value| value.parse().unwrap());
            }
            let mut socket = lines.into_inner();
            socket.read_exact(&mut vec![0; length]).await.unwrap();
            socket.write_all(response.as_bytes()).await.unwrap();
        }
    });
    let path = file.path().to_str().unwrap();
    let bucket = open(url, &[("remote.storage.endpoint", &endpoint), ("remote.storage.credentials.file", path)]);
    (bucket, file)
}

#[tokio::test]
async fn responses_are_classified_without_their_secrets() {
    let long = format!("A{}", "hush".repeat(20));
    let cases = [
        ("s3://b/p", 403, "SignatureDoesNotMatch", "denied access: 403 Forbidden SignatureDoesNotMatch", 1),
        ("s3://b/p", 403, "Token hush", "denied access: 403 Forbidden", 1),
        ("s3://b/p", 403, "hush", "denied access: 403 Forbidden", 1),
        ("s3://b/p", 403, long.as_str(), "denied access: 403 Forbidden", 1),
        ("s3://b/p", 400, "AuthorizationHeaderMalformed", "remote.storage.region", 4),
        ("az://b/p", 403, "AuthenticationFailed", "denied access", 1),
        ("s3://b/p", 404, "NoSuchBucket", "does not exist", 1),
        ("s3://b/p", 404, "NoSuchKey", "is missing", 1),
        ("gs://b/p", 404, "NoSuchKey", "is missing", 1),
        ("az://b/p", 404, "BlobNotFound", "is missing", 1),
        ("s3://b/p", 404, "", "unavailable: 404 Not Found", 4),
        ("az://b/p", 409, "BlobArchived", "unavailable: 409 Conflict BlobArchived", 4),
        ("s3://b/p", 416, "InvalidRange", "truncated", 1),
        ("s3://b/p", 500, "InternalError", "InternalError", 4),
    ];
    let checks = cases.map(|(url, status, code, expected, requests)| async move {
        let body = format!("<Code>{code}</Code><Message>token hush</Message><Token>hush</Token>");
        let (bucket, _file) = responding(url, status, &body).await;
        let error = bucket.get("x", 1).await.unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hush"), "{error}");
        assert_eq!(bucket.stats().requests, requests, "{error}");
    });
    join_all(checks).await;
}

#[tokio::test]
async fn only_a_conflict_with_an_object_means_that_it_exists() {
    let cases = [
        ("s3://b/p", 412, "PreconditionFailed", true),
        ("gs://b/p", 412, "PreconditionFailed", true),
        ("az://b/p", 409, "BlobAlreadyExists", true),
        ("s3://b/p", 409, "ConditionalRequestConflict", false),
        ("s3://b/p", 409, "OperationAborted", false),
        ("az://b/p", 409, "ContainerBeingDeleted", false),
    ];
    let checks = cases.map(|(url, status, code, exists)| async move {
        let (bucket, _file) = responding(url, status, &format!("<Code>{code}</Code>")).await;
        let error = bucket.write("x", CONTENT.into(), PutMode::Create).await.unwrap_err();
        assert_eq!(matches!(error, RemoteError::Exists { .. }), exists, "{code}: {error}");
    });
    join_all(checks).await;
}

#[tokio::test]
async fn a_failed_key_of_a_bulk_delete_is_reported_without_its_message() {
    let s3 = "<DeleteResult><Error><Key>p/x</Key><Code>AccessDenied</Code><Message>hush</Message></Error>\
              </DeleteResult>";
    let batch =
        |id: &str| format!("--part\r\nContent-ID: {id}\r\n\r\nHTTP/1.1 403 hush\r\nA: b\r\n\r\nhush\r\n--part--\r\n");
    for (url, body, expected) in [
        ("s3://b/p", s3.to_owned(), "p/x: AccessDenied"),
        ("az://b/p", batch("0"), "p/x: 403"),
        ("gs://b/p", batch("<response-part+0>"), "p/x: 403"),
    ] {
        let (bucket, _file) = responding(url, 200, &body).await;
        let error = bucket.delete(vec!["x".to_owned()]).await.unwrap_err();
        let is_named = matches!(&error, RemoteError::Denied(cause) if cause.ends_with(expected));
        assert!(is_named && !error.to_string().contains("hush"), "{url}: {error}");
    }
}

#[tokio::test]
async fn an_incomplete_list_is_an_outage() {
    let object = |key: &str, size: &str| {
        let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
        format!("<ListBucketResult><Contents><Key>{key}</Key><Size>{size}</Size>{time}</Contents></ListBucketResult>")
    };
    let cases = [
        (200, "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>".to_owned(), "no continuation"),
        (200, "<Error><Code>InternalError</Code><Message>hush</Message></Error>".to_owned(), "InternalError"),
        (200, "<html><body>hush</body></html>".to_owned(), "not a list"),
        (200, String::new(), "not a list"),
        (200, object("p/a/x", "1").replace("</ListBucketResult>", ""), "invalid list response"),
        (200, object("p/a/x", "hush"), "invalid list response"),
        (200, object("hush", "1"), "outside the requested prefix"),
        (404, "<Error><Code>NoSuchKey</Code></Error>".to_owned(), "remote.storage.endpoint"),
    ];
    let checks = cases.iter().flat_map(|case| [("s3://b/p", case), ("gs://b/p", case)]).map(|(url, case)| async move {
        let (status, body, expected) = case;
        let (bucket, _file) = responding(url, *status, body).await;
        let result = bucket.list("a").await;
        let is_outage = matches!(&result, Err(RemoteError::Unavailable(cause)) if cause.contains(expected));
        assert!(is_outage && !format!("{result:?}").contains("hush"), "{url} {body}: {result:?}");
    });
    join_all(checks).await;
}
