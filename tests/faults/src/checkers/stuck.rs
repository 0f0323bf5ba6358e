//! stuck: after the faults have ended, a required condition was not met within its generous
//! timeout. All nodes must be ready with full ISRs, every partition must acknowledge every
//! producer, every group must reach the log end, and every client must exit on request.

use crate::facts::Facts;
use crate::history::{Phase, Time};
use std::collections::{BTreeMap, HashSet};

/// Reports the waits that timed out, and the producers that got no acknowledgement.
pub fn check(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let timed_out = facts.awaited.iter().filter(|a| !a.reached);
    timed_out.map(|a| (a.t, format!("{}: {}", a.what, a.detail))).chain(never_acknowledged(facts)).collect()
}

/// Producers that sent to a partition after healing, and got no acknowledgement for those records.
fn never_acknowledged(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let Some((healed, _)) = facts.phases.iter().find(|(_, phase)| *phase == Phase::Settle) else { return Vec::new() };
    let acknowledged: HashSet<_> = facts.acks.iter().map(|ack| ack.v).collect();
    let mut served: BTreeMap<(&str, i32), bool> = BTreeMap::new();
    for (value, (_, p, by)) in facts.sent.iter().filter(|(_, (t, ..))| t >= healed) {
        *served.entry((by, *p)).or_default() |= acknowledged.contains(value);
    }
    let unserved = served.into_iter().filter(|(_, served)| !served);
    unserved
        .map(|((by, p), _)| (*healed, format!("{by} has no acknowledgement of partition {p} after healing")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;
    use super::check;
    use crate::history::{Op, Phase};

    fn awaited(reached: bool) -> Vec<String> {
        let op =
            Op::Awaited { what: "leaders".to_owned(), since: 0, reached, detail: "partition 0 has none".to_owned() };
        HistoryBuilder::default().by("faults", op).found(check)
    }

    #[test]
    fn a_wait_that_timed_out_is_an_anomaly() {
        assert_eq!(awaited(false).len(), 1);
    }

    #[test]
    fn a_producer_that_never_reaches_one_partition_again_is_an_anomaly() {
        let healed = || {
            HistoryBuilder::default().written(1, 0).by("faults", Op::Phase { name: Phase::Settle }).send(2).unknown(2)
        };
        let elsewhere = healed().by("producer", Op::Send { p: 1, v: 3 }).by("producer", Op::Ack { v: 3, p: 1, o: 0 });
        assert_eq!(elsewhere.found(check), ["producer has no acknowledgement of partition 0 after healing"]);
        assert!(healed().written(3, 1).found(check).is_empty());
    }

    #[test]
    fn a_wait_that_succeeded_is_no_anomaly() {
        assert!(awaited(true).is_empty());
    }
}
