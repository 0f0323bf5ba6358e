//! A versioned S3 bucket on loopback, as strict as the providers' documentation allows.
//!
//! - A deleted key leaves a delete marker. A page covers [`PAGE_KEYS`] keys, markers included, so
//!   it may be empty.
//! - A key may change once per second. A write beyond that gets 429, and a key of a bulk delete
//!   gets `SlowDown`.

use super::TestBucket;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::ops::Bound;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub const PAGE_KEYS: usize = 4;
const CHANGE_INTERVAL: Duration = Duration::from_secs(1);

pub struct Request {
    pub method: String,
    /// The object key, with the prefix `p/`. Empty for a list or a bulk delete.
    pub key: String,
    pub query: BTreeMap<String, String>,
    headers: BTreeMap<String, String>,
    body: Vec<u8>,
}

pub struct Response {
    status: u16,
    /// Further header lines.
    headers: String,
    body: Vec<u8>,
}

impl Response {
    pub fn error(status: u16, code: &str) -> Self {
        Self { status, ..Self::ok(format!("<Error><Code>{code}</Code></Error>")) }
    }

    pub fn throttled(seconds: u64) -> Self {
        Self { headers: format!("retry-after: {seconds}\r\n"), ..Self::error(429, "TooManyRequests") }
    }

    fn ok(body: impl Into<Vec<u8>>) -> Self {
        Self { status: 200, headers: String::new(), body: body.into() }
    }
}

#[derive(Default)]
pub struct Versions {
    /// `None` is a delete marker.
    pub content: Option<Vec<u8>>,
    pub markers: usize,
    changed: Option<Instant>,
}

impl Versions {
    fn is_limited(&self) -> bool {
        self.changed.is_some_and(|changed| changed.elapsed() < CHANGE_INTERVAL)
    }
}

/// Sees each request first, and may respond in place of the bucket.
type Fault = Box<dyn FnMut(&Request) -> Option<Response> + Send>;

#[derive(Default)]
pub struct State {
    pub keys: BTreeMap<String, Versions>,
    pub fault: Option<Fault>,
}

pub struct MockBucket {
    pub bucket: TestBucket,
    state: Arc<Mutex<State>>,
}

impl MockBucket {
    /// `settings` are further lines of the config file.
    pub fn start(settings: &[&str]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let bucket = TestBucket { url: "s3://mock/p".to_owned(), dir: tempfile::tempdir().unwrap() };
        let credentials = bucket.dir.path().join("credentials");
        std::fs::write(&credentials, "AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\n").unwrap();
        let endpoint = format!("remote.storage.endpoint=http://{}", listener.local_addr().unwrap());
        let credentials = format!("remote.storage.credentials.file={}", credentials.display());
        bucket.configure(&[&endpoint, &credentials, &settings.join("\n")]);
        let state = Arc::<Mutex<State>>::default();
        let shared = state.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                let state = shared.clone();
                std::thread::spawn(move || serve(&socket, &state));
            }
        });
        Self { bucket, state }
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Adds an old object, or an old delete marker.
    pub fn insert(&self, key: &str, content: Option<&str>) {
        let versions = Versions { content: content.map(Vec::from), ..Versions::default() };
        self.state().keys.insert(format!("p/{key}"), versions);
    }

    /// The keys of the objects below `folder`, relative to it.
    pub fn objects(&self, folder: &str) -> Vec<String> {
        let prefix = format!("p/{folder}/");
        let state = self.state();
        let present = state.keys.iter().filter(|(_, versions)| versions.content.is_some());
        present.filter_map(|(key, _)| key.strip_prefix(&prefix).map(str::to_owned)).collect()
    }
}

/// Serves requests until the client closes the connection.
fn serve(socket: &TcpStream, state: &Mutex<State>) -> io::Result<()> {
    let mut connection = BufReader::new(socket);
    while let Some(request) = read_request(&mut connection) {
        let Response { status, headers, body } = state.lock().respond(&request);
        let object = "etag: \"1\"\r\nlast-modified: Thu, 01 Jan 2026 00:00:00 GMT";
        let head = format!("HTTP/1.1 {status} -\r\ncontent-length: {}\r\n{object}\r\n{headers}\r\n", body.len());
        connection.get_mut().write_all(&[head.into_bytes(), body].concat())?;
    }
    Ok(())
}

fn read_request(connection: &mut BufReader<&TcpStream>) -> Option<Request> {
    let head: Vec<String> =
        connection.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let (method, target) = head.first()?.rsplit_once(' ')?.0.split_once(' ')?;
    // The keys have no other character that needs encoding.
    let target = target.replace("%2F", "/");
    let (path, query) = target.split_once('?').unwrap_or((&target, ""));
    let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
    let query = query.split('&').filter_map(|pair| pair.split_once('=')).map(owned).collect();
    let headers: BTreeMap<_, _> = head.iter().filter_map(|line| line.split_once(": ")).map(owned).collect();
    let mut body = vec![0; headers.get("content-length").map_or(0, |length| length.parse().unwrap())];
    connection.read_exact(&mut body).ok()?;
    let key = path.strip_prefix("/mock/").unwrap_or_default().to_owned();
    Some(Request { method: method.to_owned(), key, query, headers, body })
}

impl State {
    fn respond(&mut self, request: &Request) -> Response {
        if let Some(response) = self.fault.as_mut().and_then(|fault| fault(request)) {
            return response;
        }
        match request.method.as_str() {
            "GET" if request.key.is_empty() => self.list(request),
            "GET" => self.get(request),
            "PUT" => self.put(request),
            "POST" => self.delete(request),
            _ => Response::error(405, "MethodNotAllowed"),
        }
    }

    fn content(&self, key: &str) -> Option<&Vec<u8>> {
        self.keys.get(key)?.content.as_ref()
    }

    fn get(&self, request: &Request) -> Response {
        let Some(content) = self.content(&request.key) else { return Response::error(404, "NoSuchKey") };
        let Some(range) = request.headers.get("range") else { return Response::ok(content.clone()) };
        let (first, last) = range.trim_start_matches("bytes=").split_once('-').unwrap();
        let first: usize = first.parse().unwrap();
        let last = last.parse::<usize>().unwrap().min(content.len() - 1);
        let headers = format!("content-range: bytes {first}-{last}/{}\r\n", content.len());
        Response { status: 206, headers, body: content[first..=last].to_vec() }
    }

    fn put(&mut self, request: &Request) -> Response {
        let source = request.headers.get("x-amz-copy-source").map(|source| source.trim_start_matches("mock/"));
        let Some(content) = source.map_or(Some(&request.body), |source| self.content(source)).cloned() else {
            return Response::error(404, "NoSuchKey");
        };
        let versions = self.keys.entry(request.key.clone()).or_default();
        if versions.is_limited() {
            return Response::error(429, "TooManyRequests");
        }
        if versions.content.is_some() && request.headers.contains_key("if-none-match") {
            return Response::error(412, "PreconditionFailed");
        }
        versions.content = Some(content);
        versions.changed = Some(Instant::now());
        Response::ok("")
    }

    fn delete(&mut self, request: &Request) -> Response {
        let mut results = String::new();
        for element in str::from_utf8(&request.body).unwrap().split("<Key>").skip(1) {
            let key = element.split_once('<').unwrap().0;
            let versions = self.keys.entry(key.to_owned()).or_default();
            if versions.is_limited() {
                results += &format!("<Error><Key>{key}</Key><Code>SlowDown</Code><Message>wait</Message></Error>");
            } else {
                let markers = versions.markers + 1;
                *versions = Versions { content: None, markers, changed: Some(Instant::now()) };
                results += &format!("<Deleted><Key>{key}</Key></Deleted>");
            }
        }
        Response::ok(format!("<DeleteResult>{results}</DeleteResult>"))
    }

    /// A token is the last key of its page.
    fn list(&self, request: &Request) -> Response {
        let prefix = &request.query["prefix"];
        let after = request.query.get("continuation-token").unwrap_or(prefix).clone();
        let rest = self.keys.range((Bound::Excluded(after), Bound::Unbounded));
        let page: Vec<_> = rest.take_while(|(key, _)| key.starts_with(prefix.as_str())).take(PAGE_KEYS).collect();
        let mut rows = BTreeSet::new();
        for (key, versions) in &page {
            let Some(content) = &versions.content else { continue };
            let folder = key[prefix.len()..].split_once('/').filter(|_| request.query.contains_key("delimiter"));
            let time = "<LastModified>2026-01-01T00:00:00Z</LastModified>";
            rows.insert(match folder {
                Some((name, _)) => format!("<CommonPrefixes><Prefix>{prefix}{name}/</Prefix></CommonPrefixes>"),
                None => format!("<Contents><Key>{key}</Key><Size>{}</Size>{time}</Contents>", content.len()),
            });
        }
        let last = page.get(PAGE_KEYS - 1);
        let token = last.map(|(key, _)| format!("<NextContinuationToken>{key}</NextContinuationToken>"));
        let end = format!("<IsTruncated>{}</IsTruncated>{}", token.is_some(), token.unwrap_or_default());
        Response::ok(format!("<ListBucketResult>{}{end}</ListBucketResult>", String::from_iter(rows)))
    }
}
