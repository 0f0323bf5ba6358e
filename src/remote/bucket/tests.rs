//! [`Bucket`] over memory, a directory and a mock HTTP server: retries and error classification.

use super::*;
use crate::probe;
use crate::testing::FaultyBucket;
use rookery_base::config::Settings;
use std::fs;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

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

#[tokio::test]
async fn responses_are_classified_without_their_secrets() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let credentials = "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=hush\n\
                       AZURE_STORAGE_ACCOUNT_NAME=a\nAZURE_STORAGE_SAS_TOKEN=sig=hush";
    fs::write(file.path(), credentials).unwrap();
    for (url, status, code, expected, requests) in [
        ("s3://b/p", 403, "SignatureDoesNotMatch", "denied access: 403 Forbidden SignatureDoesNotMatch", 1),
        ("az://b/p", 403, "AuthenticationFailed", "denied access", 1),
        ("s3://b/p", 404, "NoSuchBucket", "does not exist", 1),
        ("s3://b/p", 404, "NoSuchKey", "is missing", 1),
        ("s3://b/p", 416, "InvalidRange", "truncated", 1),
        ("s3://b/p", 503, "SlowDown", "SlowDown", 4),
    ] {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            let body = format!("<Code>{code}</Code><Message>/x?sig=hush</Message><Token>hush</Token>");
            let response = format!("HTTP/1.1 {status} Error\r\nConnection: close\r\n\r\n{body}");
            while let Ok((mut socket, _)) = listener.accept().await {
                let mut lines = BufReader::new(&mut socket).lines();
                while lines.next_line().await.unwrap().is_some_and(|line| !line.is_empty()) {}
                socket.write_all(response.as_bytes()).await.unwrap();
            }
        });
        let path = file.path().to_str().unwrap();
        let bucket = open(url, &[("remote.storage.endpoint", &endpoint), ("remote.storage.credentials.file", path)]);
        let error = bucket.get("x", 1).await.unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hush"), "{error}");
        assert_eq!(bucket.stats().requests, requests, "{error}");
    }
}
