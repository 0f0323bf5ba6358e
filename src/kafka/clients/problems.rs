//! Finds the clients whose behavior harms them or the broker, and names them in findings.
//!
//! It judges each *family* (the clients whose ids differ only in numbers and random words) as a
//! whole, because libraries give every new producer another id.

use super::meter::Identity;
use super::usage::{Count, Counts, Fault, RECENT_SECONDS, Usage};
use rookery_api::inert;
use rookery_base::findings::{Code, Finding};
use std::cmp::Reverse;
use std::collections::HashMap;
use std::sync::Arc;

/// The thresholds, in events per minute on one broker.
const PRODUCE_REQUESTS_MIN: u64 = 3000;
const NEW_PRODUCERS_MIN: u64 = 30;
const FAILED_LOGINS_MIN: u64 = 5;
/// Only the worst clients get a finding.
const FINDINGS_PER_CODE_MAX: usize = 3;

/// The result of a [`ProblemDetector`].
#[derive(Default)]
pub struct ClientProblems {
    pub findings: Vec<Finding>,
    /// The problems of every family, including those that have no finding of their own.
    pub codes: HashMap<Identity, Vec<Code>>,
}

/// Sums each family's usage in the last minute, and compares it with the thresholds.
pub struct ProblemDetector {
    now: u32,
    families: HashMap<Identity, Family>,
}

struct Family {
    /// The client id if the family has only one, or else the family's pattern, such as `app-*`.
    client_id: Arc<str>,
    counts: Counts,
    login_fault: Option<Fault>,
    version_fault: Option<Fault>,
}

impl ProblemDetector {
    pub fn new(now: u32) -> Self {
        Self { now, families: HashMap::new() }
    }

    pub fn add(&mut self, identity: &Identity, usage: &Usage) {
        let counts = usage.last_minute(self.now);
        let unsupported = usage.unsupported.as_ref().filter(|(at, _)| self.now.saturating_sub(*at) < RECENT_SECONDS);
        if counts[Count::ProduceRequests] == 0 && counts[Count::FailedLogins] == 0 && unsupported.is_none() {
            return;
        }
        let family = self.families.entry(identity.of_family()).or_insert_with(|| Family {
            client_id: identity.client_id.clone(),
            counts: Counts::default(),
            login_fault: None,
            version_fault: None,
        });
        if family.client_id != identity.client_id {
            family.client_id = identity.family.clone();
        }
        family.counts.add(counts);
        if let Some(fault @ Fault::Login(_)) = &usage.last_fault {
            family.login_fault = Some(fault.clone());
        }
        if let Some((_, fault)) = unsupported {
            family.version_fault = Some(fault.clone());
        }
    }

    pub fn finish(self) -> ClientProblems {
        let mut codes = HashMap::<_, Vec<_>>::new();
        let mut found = Vec::new();
        for (identity, family) in self.families {
            for (code, weight, description) in family.problems() {
                let client = name(&identity, &family.client_id);
                found.push((code, Reverse(weight), client, description, family.client_id.clone()));
                codes.entry(identity.clone()).or_default().push(code);
            }
        }
        found.sort();
        let worst =
            found.chunk_by(|a, b| a.0 == b.0).flat_map(|same_code| same_code.iter().take(FINDINGS_PER_CODE_MAX));
        let findings = worst.map(|(code, _, client, description, client_id)| Finding {
            client_id: Some(client_id.to_string()),
            ..Finding::new(*code, format!("{client} {description}")).about(client)
        });
        ClientProblems { findings: findings.collect(), codes }
    }
}

impl Family {
    /// Each problem's code, its rank within that code, and the text that follows the client's name.
    fn problems(&self) -> Vec<(Code, u64, String)> {
        let [requests, records, producers, logins] =
            [Count::ProduceRequests, Count::Records, Count::NewProducers, Count::FailedLogins].map(|c| self.counts[c]);
        let mut problems = Vec::new();
        if producers >= NEW_PRODUCERS_MIN && records <= 2 * producers {
            let description = format!("created {producers} producers for {records} records in the last minute");
            problems.push((Code::ClientProducerChurn, producers, description));
        } else if requests >= PRODUCE_REQUESTS_MIN && (requests / 2..=requests + requests / 5).contains(&records) {
            // Far fewer records than requests mean that the requests fail.
            let description = format!("sent {records} records in {requests} requests in the last minute");
            problems.push((Code::ClientUnbatched, requests, description));
        }
        if logins >= FAILED_LOGINS_MIN {
            let reason =
                self.login_fault.as_ref().map(|fault| format!(" ({})", inert(&fault.to_string()))).unwrap_or_default();
            problems.push((
                Code::ClientLoginsFail,
                logins,
                format!("was refused {logins} times in the last minute{reason}"),
            ));
        }
        if let Some(fault) = &self.version_fault {
            problems.push((
                Code::ClientVersionUnsupported,
                self.counts[Count::Errors],
                format!("was disconnected: {fault}"),
            ));
        }
        problems
    }
}

/// Names a client in a finding: `client "billing" of user alice at 10.0.0.7 (librdkafka/2.8.0)`.
fn name(identity: &Identity, client_id: &str) -> String {
    let user = match (&*identity.user, identity.is_logged_in) {
        ("", _) => String::new(),
        (user, true) => format!(" of user {}", inert(user)),
        (user, false) => format!(" of claimed user \"{}\"", inert(user)),
    };
    let software =
        if identity.software.is_empty() { String::new() } else { format!(" ({})", inert(&identity.software)) };
    format!("client \"{}\"{user} at {}{software}", inert(client_id), identity.address_text())
}
