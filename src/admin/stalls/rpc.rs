//! Reads another node's *findings*, which need an operator: its *stalls* (work that keeps failing)
//! and *states*, such as an old certificate. Also reads its *saved tails*, the files of records
//! that it has truncated.

use rookery_base::findings::Finding;
use rookery_base::stalls::{SavedTailNote, Stall, Stalls, shorten};
use rookery_peer::rpc::Rpc;
use rookery_peer::{Lane, PeerPool, PeerServices, kind, message};
use rookery_raft::ids::{NodeId, TopicIdPartition};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const STALLS: Rpc<Request, Response> = Rpc::repeatable(Lane::Replication, kind::STALLS);
const TIMEOUT: Duration = Duration::from_secs(2);
const REPORTS_MAX: usize = 200;
const SAVED_TAILS_MAX: usize = 10;
const STATES_MAX: usize = 50;
const TEXT_BYTES_MAX: usize = 4000;

#[derive(Clone, Copy, Default, Serialize, Deserialize)]
pub(super) struct Request {
    /// Leaves out the stalls of other partitions.
    pub partition: Option<TopicIdPartition>,
    /// Checking the states can visit every replica, which a caller that polls need not cause.
    #[serde(default)]
    pub skips_states: bool,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Response {
    /// The first [`REPORTS_MAX`] stalls.
    pub reports: Vec<Report>,
    /// The number of further stalls.
    pub omitted: u16,
    /// At most [`SAVED_TAILS_MAX`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub saved_tails: Vec<SavedTailNote>,
    /// The other findings, at most [`STATES_MAX`]. `None` if skipped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub states: Option<Vec<State>>,
}

/// A [`Finding`] between nodes. It carries its catalogue entry, so that a newer node can add codes.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct State {
    pub code: String,
    pub severity: String,
    pub subject: Option<String>,
    pub cause: String,
    pub remedy: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic: Option<String>,
}

impl From<Finding> for State {
    fn from(Finding { code, subject, cause, client_id, group, topic }: Finding) -> Self {
        let entry = code.entry();
        let severity = entry.severity.as_str().to_owned();
        Self {
            code: entry.name.to_owned(),
            severity,
            subject,
            cause,
            remedy: entry.remedy.to_owned(),
            client_id,
            group,
            topic,
        }
    }
}

/// A [`Stall`] between nodes.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Report {
    /// A string, so that a newer node can add kinds.
    pub kind: String,
    pub action: String,
    pub partition: Option<TopicIdPartition>,
    pub peer: Option<NodeId>,
    pub seconds: u64,
    pub cause: String,
}

impl From<Stall> for Report {
    fn from(Stall { work, age, cause }: Stall) -> Self {
        Self {
            kind: work.kind.as_str().to_owned(),
            action: work.action.into_owned(),
            partition: work.partition,
            peer: work.peer,
            seconds: age.as_secs(),
            cause,
        }
    }
}

pub(super) fn serve(stalls: &Stalls, request: Request) -> Response {
    let is_selected =
        |stall: &Stall| request.partition.zip(stall.work.partition).is_none_or(|(requested, id)| requested == id);
    let mut selected = stalls.list().into_iter().filter(is_selected);
    let reports = selected.by_ref().take(REPORTS_MAX).map(Report::from).collect();
    let mut saved_tails = stalls.saved_tails();
    saved_tails.retain(|tail| request.partition.is_none_or(|requested| requested == tail.partition));
    saved_tails.truncate(SAVED_TAILS_MAX);
    let states = (!request.skips_states).then(|| stalls.states());
    let states = states.map(|states| states.into_iter().take(STATES_MAX).map(State::from).collect());
    let omitted = u16::try_from(selected.count()).unwrap_or(u16::MAX);
    Response { reports, omitted, saved_tails, states }
}

/// Requests the findings of `node`. `None` if it does not respond.
pub(super) async fn read(peers: &PeerPool, node: NodeId, request: Request) -> Option<Response> {
    STALLS.call(peers, node, &request, TIMEOUT).await.ok().map(bounded)
}

/// Limits the number of items that a peer has sent, and the length of each text.
pub(super) fn bounded(mut response: Response) -> Response {
    let Response { reports, omitted: _, saved_tails, states } = &mut response;
    reports.truncate(REPORTS_MAX);
    saved_tails.truncate(SAVED_TAILS_MAX);
    let mut texts: Vec<&mut String> = Vec::new();
    for Report { kind, action, cause, .. } in reports {
        texts.extend([kind, action, cause]);
    }
    if let Some(states) = states {
        states.truncate(STATES_MAX);
        for State { code, severity, subject, cause, remedy, client_id, group, topic } in states {
            texts.extend([code, severity, cause, remedy].into_iter().chain(subject));
            texts.extend([client_id, group, topic].into_iter().flatten());
        }
    }
    for text in texts {
        *text = shorten(std::mem::take(text), TEXT_BYTES_MAX);
    }
    response
}

/// Serves this node's findings to the other nodes.
pub fn service(stalls: Stalls) -> PeerServices {
    STALLS.serve(stalls, |stalls, _, request| async move {
        Ok(serve(&stalls, request.map_err(|_| message::refusal("malformed request"))?))
    })
}
