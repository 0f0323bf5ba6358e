//! The admin API of a node, asked by a command.

use super::address::{ClusterAddress, DiscoveryFlags, args_from_flags, is_flag};
use super::discovery;
use crate::admin::parse_rfc3339;
use crate::client::now_ms;
use crate::config::listeners::HostPort;
use crate::text::escape;
use anyhow::{Context, Result};
use clap::{ArgMatches, Args};
use serde_json::Value;
use std::fmt;
use std::str::FromStr;
use std::sync::OnceLock;
use std::time::Duration;
use ureq::http::{StatusCode, Uri};

pub use crate::admin::segment;

/// A node that hangs still accepts connections.
pub const ANSWER_MAX: Duration = Duration::from_secs(10);
const CONNECT_MAX: Duration = Duration::from_secs(3);
/// A response may hold a record of 100 MiB as JSON.
const RESPONSE_BYTES_MAX: u64 = 1 << 30;

/// Several steps in the cluster, one after the other.
pub const CHANGE_MAX: Duration = Duration::from_secs(60);

/// A node answered with an error.
#[derive(Debug, thiserror::Error)]
#[error("{status}: {detail}")]
pub struct Refusal {
    /// Of the answer.
    pub status: StatusCode,
    /// What the node says beside it.
    pub detail: String,
}

#[derive(Args)]
struct HttpFlags {
    /// HTTP admin API of any node: HOST:PORT, or http://HOST:PORT
    #[arg(long, global = true, env = super::HTTP_VARIABLE, default_value = "http://127.0.0.1:8090", value_name = "URL", value_parser = base_url)]
    http: String,
    #[command(flatten)]
    discovery: DiscoveryFlags,
}

/// The admin API of a node.
#[derive(Clone)]
pub enum HttpAddress {
    /// A base URL.
    Url(String),
    /// A cluster, and the URL that the first request discovers through its Kafka port.
    Bootstrap(ClusterAddress, OnceLock<String>),
}

args_from_flags!(HttpAddress, HttpFlags);

impl FromStr for HttpAddress {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        base_url(text).map(Self::Url)
    }
}

impl fmt::Display for HttpAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Url(url) => url,
            Self::Bootstrap(_, url) => url.get().map_or("the admin API", String::as_str),
        })
    }
}

impl HttpAddress {
    fn resolve(flags: HttpFlags, matches: &ArgMatches) -> Self {
        match flags.discovery.cluster().filter(|_| !is_flag(matches, "http")) {
            Some(cluster) => Self::Bootstrap(cluster, OnceLock::new()),
            None => Self::Url(flags.http),
        }
    }

    /// After this succeeds, `self` displays as its base URL.
    fn discover(&self) -> Result<()> {
        if let Self::Bootstrap(cluster, url) = self
            && url.get().is_none()
        {
            let found = discovery::admin_api(cluster)?;
            url.get_or_init(|| found.to_string());
        }
        Ok(())
    }

    /// Of a node with this `http.listener`.
    pub fn of(listener: &HostPort) -> Self {
        let is_any = ["", "0.0.0.0", "::"].contains(&listener.host.as_str());
        let host = if is_any { "127.0.0.1" } else { &listener.host };
        Self::Url(format!("http://{}", crate::client::address(host, listener.port)))
    }

    /// The same port on another machine, where other nodes of the cluster mostly have their admin API.
    pub fn on(&self, host: &str) -> Self {
        let port = self.to_string().parse::<Uri>().ok().and_then(|uri| uri.port_u16()).unwrap_or(80);
        Self::Url(format!("http://{}", crate::client::address(host, port)))
    }

    /// How far the node's clock is ahead of this machine's, in milliseconds; negative if it is behind. It is so far at least: HTTP tells whole
    /// seconds, and the answer takes its time.
    pub fn clock_ahead_ms(&self) -> Result<i64> {
        self.discover()?;
        let before = now_ms();
        let answer = agent(ANSWER_MAX).get(format!("{self}/health/live")).call()?;
        let after = now_ms();
        let date = answer.headers().get("date").and_then(|date| http_date(date.to_str().ok()?));
        Ok(ahead_ms(before, date.with_context(|| format!("{self} sent no valid Date header"))?, after))
    }

    /// `GET` of a path.
    pub fn get(&self, path: &str) -> Result<Value> {
        self.ask(|agent| agent.get(format!("{self}{path}")).call(), ANSWER_MAX)
    }

    /// `GET` of a path that answers with an error where something is not well, and what is not; whether all is.
    pub fn status(&self, path: &str) -> Result<(bool, Value)> {
        let (status, body) = self.answer(|agent| agent.get(format!("{self}{path}")).call(), ANSWER_MAX)?;
        if status == StatusCode::NOT_FOUND {
            succeeded(status, &body)?;
        }
        Ok((status.is_success(), body))
    }

    /// `DELETE` of a path.
    pub fn delete(&self, path: &str) -> Result<Value> {
        self.ask(|agent| agent.delete(format!("{self}{path}")).call(), CHANGE_MAX)
    }

    /// A resource of the cluster, below `/v3/clusters/ID`.
    pub fn resource(&self, path: &str) -> Result<Value> {
        self.get(&format!("{}/{path}", self.cluster()?))
    }

    /// All resources of a list of the cluster, over all its pages.
    pub fn list(&self, path: &str) -> Result<Value> {
        self.list_first(path, usize::MAX).map(Value::from)
    }

    /// The first `count` resources of a list of the cluster.
    pub fn list_first(&self, path: &str, count: usize) -> Result<Vec<Value>> {
        let (mut all, mut next) = (Vec::new(), Some(format!("{}/{path}", self.cluster()?)));
        while let Some(path) = next.filter(|_| all.len() < count) {
            let (status, mut page) = self.answer(|agent| agent.get(format!("{self}{path}")).call(), ANSWER_MAX)?;
            // Confluent's API says so of a list without anything in it.
            if status == StatusCode::NOT_FOUND {
                break;
            }
            succeeded(status, &page)?;
            // The node names itself as it was called.
            next = page["metadata"]["next"].as_str().and_then(|url| url.find("/v3/").map(|at| url[at..].to_owned()));
            if let Value::Array(data) = page["data"].take() {
                all.extend(data);
            }
        }
        all.truncate(count);
        Ok(all)
    }

    /// The path of the cluster, `/v3/clusters/ID`.
    pub fn cluster(&self) -> Result<String> {
        let clusters = self.get("/v3/clusters")?;
        Ok(format!("/v3/clusters/{}", text(&clusters["data"][0]["cluster_id"])))
    }

    /// `GET` of a path with parameters.
    pub fn get_with(&self, path: &str, parameters: &[(&str, String)]) -> Result<Value> {
        let pairs = parameters.iter().map(|(name, value)| (*name, value.as_str()));
        self.ask(|agent| agent.get(format!("{self}{path}")).query_pairs(pairs).call(), ANSWER_MAX)
    }

    /// The elements of a list below `/admin/v1` over all its pages, and the last page with what else it says.
    pub fn pages(&self, path: &str, list: &str) -> Result<(Vec<Value>, Value)> {
        let (mut all, mut parameters) = (Vec::new(), Vec::new());
        loop {
            let page = self.get_with(path, &parameters)?;
            all.extend(rows(&page[list]).cloned());
            let Some(next) = page["next"].as_str() else { return Ok((all, page)) };
            parameters = vec![("after", next.to_owned())];
        }
    }

    /// `POST` of JSON to a path.
    pub fn post(&self, path: &str, body: &impl serde::Serialize, answer_max: Duration) -> Result<Value> {
        self.ask(|agent| agent.post(format!("{self}{path}")).send_json(body), answer_max)
    }

    fn ask(
        &self,
        request: impl FnOnce(&ureq::Agent) -> Result<ureq::http::Response<ureq::Body>, ureq::Error>,
        answer_max: Duration,
    ) -> Result<Value> {
        let (status, body) = self.answer(request, answer_max)?;
        succeeded(status, &body)?;
        Ok(body)
    }

    fn answer(
        &self,
        request: impl FnOnce(&ureq::Agent) -> Result<ureq::http::Response<ureq::Body>, ureq::Error>,
        answer_max: Duration,
    ) -> Result<(StatusCode, Value)> {
        self.discover()?;
        let mut answer = request(&agent(answer_max)).with_context(|| {
            format!(
                "cannot reach the admin API at {self} (select a node with --bootstrap, --http or {})",
                super::HTTP_VARIABLE
            )
        })?;
        let status = answer.status();
        if status == StatusCode::NO_CONTENT {
            return Ok((status, Value::Null));
        }
        let body = answer.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_json();
        Ok((status, body.with_context(|| format!("{self} (--http) is not a Rookery admin API"))?))
    }
}

fn agent(answer_max: Duration) -> ureq::Agent {
    ureq::Agent::config_builder()
        .timeout_connect(Some(CONNECT_MAX))
        .timeout_global(Some(answer_max))
        .http_status_as_error(false)
        .build()
        .into()
}

fn succeeded(status: StatusCode, body: &Value) -> Result<(), Refusal> {
    if status.is_success() {
        return Ok(());
    }
    Err(Refusal { status, detail: body["detail"].as_str().unwrap_or("no details").to_owned() })
}

/// What a clock is ahead at least that said a whole second between two times of this machine, all in milliseconds.
fn ahead_ms(before: i64, said: i64, after: i64) -> i64 {
    let (least, most) = (said - after, said + 999 - before);
    if least > 0 { least } else { most.min(0) }
}

/// Milliseconds since 1970 at a time such as `Sun, 06 Nov 1994 08:49:37 GMT`.
fn http_date(text: &str) -> Option<i64> {
    const MONTHS: [&str; 12] = ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    let parts: Vec<&str> = text.split(' ').collect();
    let [_, day, month, year, time, "GMT"] = parts[..] else { return None };
    let month = MONTHS.iter().position(|name| *name == month)? + 1;
    parse_rfc3339(&format!("{year}-{month:02}-{day}T{time}Z"))
}

/// A JSON value for display, with control characters escaped. Not for use in a request.
pub fn text(value: &Value) -> String {
    match value {
        Value::String(text) => escape(text).into_owned(),
        Value::Null => "-".to_owned(),
        other => other.to_string(),
    }
}

/// The elements of a JSON list.
pub fn rows(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn base_url(text: &str) -> Result<String, String> {
    let text = text.trim_end_matches('/');
    match text.split_once("://") {
        None => Ok(format!("http://{text}")),
        Some(("http", _)) => Ok(text.to_owned()),
        Some((scheme, _)) => Err(format!("the admin API supports http, not {scheme}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_scheme_was_not_taken() {
        assert_eq!(base_url("n1:8090").unwrap(), "http://n1:8090");
        assert_eq!(base_url("http://n1:8090/").unwrap(), "http://n1:8090");
        assert!(base_url("https://n1:8090").is_err());
    }

    #[test]
    fn a_clock_is_wrong_only_by_more_than_what_http_leaves_open() {
        let said = http_date("Sun, 06 Nov 1994 08:49:37 GMT").unwrap();
        assert_eq!(said, 784_111_777_000);
        assert_eq!(["", "Sunday, 06-Nov-94 08:49:37 GMT", "Sun, 06 Nov 1994 08:49:37 CET"].map(http_date), [None; 3]);
        assert_eq!(ahead_ms(said + 900, said, said + 950), 0);
        assert_eq!(ahead_ms(said - 400, said, said + 100), 0, "the answer took half a second");
        assert_eq!(ahead_ms(said - 5_000, said, said - 4_000), 4_000);
        assert_eq!(ahead_ms(said + 10_999, said, said + 12_000), -10_000);
    }

    #[test]
    fn other_nodes_have_the_same_port() {
        let of = |url: &str| url.parse::<HttpAddress>().unwrap().on("n2").to_string();
        assert_eq!([of("n1:8090"), of("http://n1")], ["http://n2:8090", "http://n2:80"]);
    }
}
