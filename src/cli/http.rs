//! The commands' client for the HTTP API.

mod agent;
mod tunnel;
mod typed;

use super::address::{ClusterAddress, DiscoveryFlags, args_from_flags, is_flag};
use super::discovery::{self, HttpPort};
use anyhow::{Context, Result};
use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use rookery_api::{ClusterData, List, parse_http_date};
use rookery_base::config::listeners::HostPort;
use rookery_client::tunnel::Tunnel;
use rookery_client::{ClientSecurity, now_ms};
use rookery_security::tunnel::{ONLY_ON_HTTP_PORT, TunnelRequest};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use ureq::http::{StatusCode, Uri};

pub use agent::{agent, is_loopback};
pub use rookery_api::segment;
pub use typed::Typed;

/// The default timeout of a request. A hung node still accepts connections.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A response may hold a record of 100 MiB as JSON.
const RESPONSE_BYTES_MAX: u64 = 1 << 30;

/// The timeout of a change, which may take several consecutive steps in the cluster.
pub const CHANGE_MAX: Duration = Duration::from_secs(60);

/// Sends one request. A trait object, so that the code around it is compiled once.
type Call<'a> = &'a dyn Fn(&ureq::Agent) -> Result<ureq::http::Response<ureq::Body>, ureq::Error>;

/// An error response.
#[derive(Debug, thiserror::Error)]
#[error("{status}: {detail}")]
pub struct Refusal {
    /// The HTTP status of the response.
    pub status: StatusCode,
    /// The message in the response body.
    pub detail: String,
}

#[derive(Args, Clone)]
struct HttpFlags {
    /// HTTP admin API of any node: HOST:PORT, or an http or https URL
    #[arg(long, global = true, env = super::HTTP_VARIABLE, default_value = "http://127.0.0.1:8090", value_name = "URL", value_parser = checked_url)]
    http: String,
    #[command(flatten)]
    discovery: DiscoveryFlags,
}

/// The admin API of a node, and how to log in to it.
#[derive(Clone)]
pub struct HttpAddress {
    target: Target,
    security: ClientSecurity,
}

#[derive(Clone)]
enum Target {
    /// A base URL.
    Url(String),
    /// A cluster, and the node that the first request discovers through its Kafka port.
    Bootstrap(ClusterAddress, OnceLock<Box<HttpAddress>>),
    /// A node's base URL, the Kafka connection that carries the requests instead, and its HTTP
    /// port. If the user may not look that port up, the URL has the Kafka address.
    Tunnel(String, Tunnel, Option<Arc<HttpPort>>),
}

args_from_flags!(HttpAddress, HttpFlags);

/// For a command that can address either a cluster or the node on this machine.
pub struct HttpAddresses {
    pub usual: HttpAddress,
    /// What the flags select without ROOKERY_BOOTSTRAP.
    pub local: HttpAddress,
}

args_from_flags!(HttpAddresses, HttpFlags);

impl HttpAddresses {
    fn resolve(flags: HttpFlags, matches: &ArgMatches) -> Self {
        let usual = HttpAddress::resolve(flags.clone(), matches);
        let flags = HttpFlags { discovery: flags.discovery.without_variable_if(true), ..flags };
        Self { usual, local: HttpAddress::resolve(flags, matches) }
    }
}

impl fmt::Display for HttpAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.target() {
            Target::Url(url) | Target::Tunnel(url, ..) => url,
            Target::Bootstrap(..) => "the admin API",
        })
    }
}

impl HttpAddress {
    fn resolve(flags: HttpFlags, matches: &ArgMatches) -> Self {
        let source = matches.value_source("http");
        // The variable yields to a flag that may name another cluster.
        let is_chosen = match source {
            Some(ValueSource::CommandLine) => true,
            Some(ValueSource::EnvVariable) => !is_flag(matches, "bootstrap") && !is_flag(matches, "command_config"),
            _ => false,
        };
        flags.discovery.admin_api().filter(|_| !is_chosen).unwrap_or_else(|| {
            let security = &flags.discovery.properties().security;
            if source != Some(ValueSource::DefaultValue) {
                return Self::new(&flags.http, security);
            }
            match super::server::http_listener_of_environment() {
                Some(listener) => Self::of(&listener, security.tls.is_some(), security),
                None => Self::new(flags.http.trim_start_matches("http://"), security),
            }
        })
    }

    /// The admin API at `url`, which has passed [`checked_url`]. Without a scheme, it is HTTPS if
    /// the client uses TLS.
    pub fn new(url: &str, security: &ClientSecurity) -> Self {
        let url =
            if url.contains("://") { url.to_owned() } else { format!("{}://{url}", scheme(security.tls.is_some())) };
        Self { target: Target::Url(url), security: security.clone() }
    }

    /// The admin API of the first bootstrap broker that responds.
    pub fn through(cluster: ClusterAddress) -> Self {
        Self { security: cluster.properties.security.clone(), target: Target::Bootstrap(cluster, OnceLock::new()) }
    }

    /// The same cluster, whose next request finds a node again.
    pub fn undiscovered(self) -> Self {
        match self.target {
            Target::Bootstrap(cluster, _) => Self::through(cluster),
            _ => self,
        }
    }

    /// The same node, reached through `tunnel`. `port` takes the requests that the broker does not
    /// serve there, and must have the same URL.
    pub fn tunneled(&self, tunnel: Tunnel, port: Option<Arc<HttpPort>>) -> Self {
        Self { target: Target::Tunnel(self.to_string(), tunnel, port), security: self.security.clone() }
    }

    /// The discovered target, once there is one.
    fn target(&self) -> &Target {
        match &self.target {
            Target::Bootstrap(_, found) => found.get().map_or(&self.target, |found| &found.target),
            target => target,
        }
    }

    /// Whether it may turn out to be any of several nodes.
    pub fn is_ambiguous(&self) -> bool {
        matches!(&self.target, Target::Bootstrap(cluster, _) if cluster.bootstrap.addresses().len() > 1)
    }

    /// Finds the node through the Kafka port, if needed. After this succeeds, `self` displays as
    /// its base URL.
    pub fn discover(&self) -> Result<()> {
        if let Target::Bootstrap(cluster, url) = &self.target
            && url.get().is_none()
        {
            let found = discovery::admin_api(cluster)?;
            url.get_or_init(|| Box::new(found));
        }
        Ok(())
    }

    /// The address of a node with this `http.listener`. A wildcard host means this machine.
    pub fn of(listener: &HostPort, is_https: bool, security: &ClientSecurity) -> Self {
        let is_any = ["", "0.0.0.0", "::"].contains(&listener.host.as_str());
        let host = if is_any { "127.0.0.1" } else { &listener.host };
        Self::new(&format!("{}://{}", scheme(is_https), rookery_client::address(host, listener.port)), security)
    }

    /// The same port on another host, where other nodes usually have their admin API. If that port
    /// is unknown, this node.
    pub fn on(&self, host: &str) -> Self {
        if let Target::Tunnel(_, _, None) = self.target() {
            return self.clone();
        }
        let url = self.to_string();
        let is_https = url.starts_with("https://");
        let port = url.parse::<Uri>().ok().and_then(|uri| uri.port_u16()).unwrap_or(if is_https { 443 } else { 80 });
        Self::of(&HostPort { host: host.to_owned(), port }, is_https, &self.security)
    }

    /// How far the node's clock is ahead of this machine's, in milliseconds; negative if it is
    /// behind. The true difference may be larger: the `Date` header has whole seconds, and the
    /// request takes time.
    pub fn clock_ahead_ms(&self) -> Result<i64> {
        self.discover()?;
        if let Target::Tunnel(_, tunnel, _) = self.target() {
            let request = TunnelRequest { target: "GET /health/live".to_owned(), body: bytes::Bytes::new() };
            let before = now_ms();
            let unix_ms = tunnel.send(request, REQUEST_TIMEOUT)?.unix_ms;
            return Ok(ahead_ms(before, unix_ms, now_ms()));
        }
        // The address may be a guess, so it gets no password.
        let agent =
            agent(&self.to_string(), &ClientSecurity { login: None, ..self.security.clone() }, REQUEST_TIMEOUT)?;
        let before = now_ms();
        let response = agent.get(format!("{self}/health/live")).call()?;
        let after = now_ms();
        let date = response.headers().get("date").and_then(|date| parse_http_date(date.to_str().ok()?));
        Ok(ahead_ms(before, date.with_context(|| format!("{self} sent no valid Date header"))?, after))
    }

    /// `GET` of a path.
    pub fn get<T: DeserializeOwned>(&self, path: &str) -> Result<Typed<T>> {
        self.get_with(path, &[])
    }

    /// Sends `GET` to a path that reports problems with an error status. Returns whether the status
    /// is a success, and the body.
    pub fn status(&self, path: &str) -> Result<(bool, Value)> {
        let (status, body) = self.exchange(&|agent| agent.get(format!("{self}{path}")).call(), REQUEST_TIMEOUT)?;
        if status == StatusCode::NOT_FOUND {
            succeeded(status, &body)?;
        }
        Ok((status.is_success(), body))
    }

    /// `GET` of a file, which may take up to `timeout`.
    pub fn download(&self, path: &str, timeout: Duration) -> Result<Vec<u8>> {
        let mut response = self.call(&|agent| agent.get(format!("{self}{path}")).call(), timeout)?;
        let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec()?;
        if !response.status().is_success() {
            succeeded(response.status(), &serde_json::from_slice(&body).unwrap_or_default())?;
        }
        Ok(body)
    }

    /// `DELETE` of a path.
    pub fn delete(&self, path: &str) -> Result<Value> {
        self.send(&|agent| agent.delete(format!("{self}{path}")).call(), CHANGE_MAX)
    }

    /// A resource of the cluster, below `/v3/clusters/ID`.
    pub fn resource<T: DeserializeOwned>(&self, path: &str) -> Result<Typed<T>> {
        self.get(&format!("{}/{path}", self.cluster()?))
    }

    /// All resources of a list of the cluster, over all its pages.
    pub fn list<T: DeserializeOwned>(&self, path: &str) -> Result<Vec<Typed<T>>> {
        self.list_first(path, usize::MAX)
    }

    /// The first `count` resources of a list of the cluster.
    pub fn list_first<T: DeserializeOwned>(&self, path: &str, count: usize) -> Result<Vec<Typed<T>>> {
        self.list_json(path, count)?.into_iter().map(Typed::parse).collect()
    }

    fn list_json(&self, path: &str, count: usize) -> Result<Vec<Value>> {
        let (mut all, mut next) = (Vec::new(), Some(format!("{}/{path}", self.cluster()?)));
        while let Some(path) = next.filter(|_| all.len() < count) {
            let (status, page) = self.exchange(&|agent| agent.get(format!("{self}{path}")).call(), REQUEST_TIMEOUT)?;
            // Confluent's API returns this status for an empty list.
            if status == StatusCode::NOT_FOUND {
                break;
            }
            succeeded(status, &page)?;
            let page: List<Value> = Typed::parse(page)?.body;
            // The link is an absolute URL with the host of the request. Only its path is needed.
            next = page.metadata.next.and_then(|url| url.find("/v3/").map(|at| url[at..].to_owned()));
            all.extend(page.data);
        }
        all.truncate(count);
        Ok(all)
    }

    /// The path of the cluster, `/v3/clusters/ID`.
    pub fn cluster(&self) -> Result<String> {
        let clusters = self.get::<List<ClusterData>>("/v3/clusters")?;
        Ok(format!("/v3/clusters/{}", clusters.data.first().map_or("-", |cluster| &cluster.cluster_id)))
    }

    /// `GET` of a path with parameters.
    pub fn get_with<T: DeserializeOwned>(&self, path: &str, parameters: &[(&str, String)]) -> Result<Typed<T>> {
        self.get_within(path, parameters, REQUEST_TIMEOUT)
    }

    /// [`Self::get_with`], for a response that may take up to `timeout`.
    pub fn get_within<T: DeserializeOwned>(
        &self,
        path: &str,
        parameters: &[(&str, String)],
        timeout: Duration,
    ) -> Result<Typed<T>> {
        Typed::parse(self.get_json(path, parameters, timeout)?)
    }

    fn get_json(&self, path: &str, parameters: &[(&str, String)], timeout: Duration) -> Result<Value> {
        let pairs = parameters.iter().map(|(name, value)| (*name, value.as_str()));
        self.send(&|agent| agent.get(format!("{self}{path}")).query_pairs(pairs.clone()).call(), timeout)
    }

    /// Reads all pages of a list below `/admin/v1`. Returns the elements, and the last page for its
    /// other fields.
    pub fn pages<T: DeserializeOwned>(&self, path: &str, list: &str) -> Result<(Vec<Typed<T>>, Value)> {
        let (mut all, mut parameters) = (Vec::new(), Vec::new());
        loop {
            let page = self.get_json(path, &parameters, REQUEST_TIMEOUT)?;
            for item in page[list].as_array().into_iter().flatten() {
                all.push(Typed::parse(item.clone())?);
            }
            let Some(next) = page["next"].as_str() else { return Ok((all, page)) };
            parameters = vec![("after", next.to_owned())];
        }
    }

    /// `POST` of JSON to a path.
    pub fn post(&self, path: &str, body: &impl serde::Serialize, timeout: Duration) -> Result<Value> {
        self.send(&|agent| agent.post(format!("{self}{path}")).send_json(body), timeout)
    }

    /// `PUT` of JSON to a path.
    pub fn put(&self, path: &str, body: &Value) -> Result<Value> {
        self.send(&|agent| agent.put(format!("{self}{path}")).send_json(body), CHANGE_MAX)
    }

    fn send(&self, request: Call<'_>, timeout: Duration) -> Result<Value> {
        let (status, body) = self.exchange(request, timeout)?;
        succeeded(status, &body)?;
        Ok(body)
    }

    fn call(&self, request: Call<'_>, timeout: Duration) -> Result<ureq::http::Response<ureq::Body>> {
        self.discover()?;
        let agent = match self.target() {
            Target::Tunnel(_, tunnel, _) => tunnel::agent(tunnel.clone(), timeout),
            _ => agent(&self.to_string(), &self.security, timeout)?,
        };
        let mut response = request(&agent).with_context(|| {
            format!(
                "cannot reach the admin API at {self} (select a node with --bootstrap, --http or {})",
                super::HTTP_VARIABLE
            )
        })?;
        // The broker serves some routes only on its HTTP port, so repeat the request there.
        let port = match self.target() {
            Target::Tunnel(_, _, port) if response.status() == ONLY_ON_HTTP_PORT => port.as_deref(),
            _ => return Ok(response),
        };
        match port.context(discovery::PORT_IS_HIDDEN).and_then(HttpPort::verified) {
            Ok(http) => http.call(request, timeout),
            Err(error) => {
                let problem: Value = response.body_mut().read_json().unwrap_or_default();
                let detail = format!("{}; {error:#}", problem["detail"].as_str().unwrap_or("no details"));
                Err(Refusal { status: StatusCode::FORBIDDEN, detail }.into())
            }
        }
    }

    fn exchange(&self, request: Call<'_>, timeout: Duration) -> Result<(StatusCode, Value)> {
        let mut response = self.call(request, timeout)?;
        let status = response.status();
        if status == StatusCode::NO_CONTENT {
            return Ok((status, Value::Null));
        }
        let body = response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_json();
        Ok((status, body.with_context(|| format!("{self} (--http) is not a Rookery admin API"))?))
    }
}

fn scheme(is_https: bool) -> &'static str {
    if is_https { "https" } else { "http" }
}

fn succeeded(status: StatusCode, body: &Value) -> Result<(), Refusal> {
    if status.is_success() {
        return Ok(());
    }
    let hint = if status == StatusCode::UNAUTHORIZED {
        " (credentials come from --command-config); --bootstrap logs in on a Kafka listener instead"
    } else {
        ""
    };
    // The schema registry's errors have only `message`.
    let detail = body["detail"].as_str().or(body["message"].as_str()).unwrap_or("no details");
    Err(Refusal { status, detail: format!("{detail}{hint}") })
}

/// The smallest clock difference that is consistent with the whole second `reported` by a node
/// between the local times `before` and `after`. All values are in milliseconds.
fn ahead_ms(before: i64, reported: i64, after: i64) -> i64 {
    let (least, most) = (reported - after, reported + 999 - before);
    if least > 0 { least } else { most.min(0) }
}

/// Accepts `HOST:PORT`, or an http or https URL.
pub fn checked_url(text: &str) -> Result<String, String> {
    let text = text.trim_end_matches('/');
    match text.split_once("://") {
        None | Some(("http" | "https", _)) => Ok(text.to_owned()),
        Some(_) => Err("the admin API supports only http and https".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_a_scheme_is_accepted() {
        let base_url =
            |text| checked_url(text).map(|url| HttpAddress::new(&url, &ClientSecurity::default()).to_string());
        assert_eq!(base_url("n1:8090").unwrap(), "http://n1:8090");
        assert_eq!(base_url("http://n1:8090/").unwrap(), "http://n1:8090");
        assert_eq!(base_url("https://n1:8090").unwrap(), "https://n1:8090");
        assert!(base_url("ftp://n1:8090").is_err());
    }

    #[test]
    fn a_clock_is_wrong_only_by_more_than_what_http_leaves_open() {
        let reported = parse_http_date("Sun, 06 Nov 1994 08:49:37 GMT").unwrap();
        assert_eq!(reported, 784_111_777_000);
        assert_eq!(
            ["", "Sunday, 06-Nov-94 08:49:37 GMT", "Sun, 06 Nov 1994 08:49:37 CET"].map(parse_http_date),
            [None; 3]
        );
        assert_eq!(ahead_ms(reported + 900, reported, reported + 950), 0);
        assert_eq!(ahead_ms(reported - 400, reported, reported + 100), 0, "the response took half a second");
        assert_eq!(ahead_ms(reported - 5_000, reported, reported - 4_000), 4_000);
        assert_eq!(ahead_ms(reported + 10_999, reported, reported + 12_000), -10_000);
    }

    #[test]
    fn other_nodes_have_the_same_port() {
        let of = |url: &str| HttpAddress::new(url, &ClientSecurity::default()).on("n2").to_string();
        assert_eq!([of("n1:8090"), of("http://n1")], ["http://n2:8090", "http://n2:80"]);
    }
}
