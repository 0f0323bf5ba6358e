//! What a broker without assigned replicas still has on its disks.
//!
//! An operator discards those disks after a drain, so the assignments alone prove too little. A
//! broker deletes a removed replica's log only once the leader has its records, or they are in a
//! file (a *saved tail*). It *holds* a log whose records the leader lacks until an operator
//! decides.
//!
//! | the broker | the drain |
//! |---|---|
//! | has logs that it has not compared yet | continues |
//! | holds a log, or keeps it for a quorum recovery | fails |
//! | has saved tails or an offline directory, is fenced, or does not respond | ends with a warning |

use crate::health::list;
use crate::recovery::rpc::list_logs;
use crate::stalls::ClusterStalls;
use crate::{Caller, Problem};
use rookery_raft::ids::{NodeId, TopicIdPartition};
use std::collections::BTreeSet;

#[derive(Default)]
pub(super) struct Leftovers {
    /// The number of logs that may have records which no other broker has.
    pub logs: usize,
    pub warnings: Vec<String>,
}

impl Leftovers {
    /// Checks the disks of broker `id`. Fails if the logs stay until an operator decides.
    pub async fn of(caller: &Caller, id: NodeId) -> Result<Self, Problem> {
        let Some(listing) = list_logs(caller, id).await else {
            let warning = format!(
                "broker {id} does not respond, so its disks are not checked for records that the leaders lack: keep \
                 them, or start it and drain it again"
            );
            return Ok(Self { logs: 0, warnings: vec![warning] });
        };
        let image = caller.image();
        let name = |id: TopicIdPartition| match image.topics.by_id(id.topic_id) {
            Some(topic) => format!("{}-{}", topic.name, id.partition),
            None => id.to_string(),
        };
        if image.cluster.history().is_recovering() && !listing.unknown.is_empty() {
            return Err(Problem::conflict(format!(
                "broker {id} keeps its logs until `rookery quorum recover --finish`, and they may be the only copies"
            )));
        }
        // `unknown` has the logs that the broker is not assigned. Those whose partition does not
        // exist belong to deleted topics.
        let kept = listing.unknown.iter().filter(|log| image.partition(log.id).is_some());
        let kept: Vec<String> = kept.map(|log| name(log.id)).collect();
        let logs = kept.len() + listing.assigned;
        let stalls = ClusterStalls::on_brokers(caller, BTreeSet::from([id]), None).await;
        let held = stalls.held();
        if let Some(choices) = held.choices().filter(|_| logs > 0) {
            let found = held.sentences(1).join("; ");
            return Err(Problem::conflict(format!("keep the disks of broker {id}: {found}; {choices}")));
        }

        let mut warnings = Vec::new();
        if logs > 0 {
            let names = if kept.is_empty() { "its former replicas".to_owned() } else { list(&kept) };
            warnings.push(format!(
                "broker {id} still has the logs of {names}, whose records the leaders may lack: see `rookery why \
                 broker {id}`"
            ));
        }
        if listing.is_partial {
            warnings.push(format!(
                "a log directory of broker {id} is offline, so it is not checked for records that the leaders lack"
            ));
        }
        let saved = listing.saved_tails.iter().map(|tail| tail.map_or_else(|| "unknown partitions".to_owned(), name));
        let saved: Vec<String> = saved.collect();
        if !saved.is_empty() {
            warnings.push(format!(
                "broker {id} has saved tails of {}, which the leaders lack: run `rookery saved-tails list --data-dir \
                 DIR` before you discard its disks",
                list(&saved)
            ));
        }
        Ok(Self { logs, warnings })
    }
}
