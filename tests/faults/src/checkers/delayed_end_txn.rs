//! tv1-delayed-end-txn: another anomaly, in a transaction that began soon after its TV1 client sent
//! an EndTxn request twice.
//!
//! TV1, the transaction protocol of KIP-98, does not number transactions, so the request's first
//! copy can arrive late and end a later transaction (KAFKA-17754). A client cannot see whether that
//! happened. The anomaly therefore gets this name as a hint, and still fails the run: it may also
//! be the broker's fault.

use crate::exactly_once::{Action, Ledger};
use crate::history::Time;

pub const NAME: &str = "tv1-delayed-end-txn";
/// Nanoseconds. Longer than a fault, and TCP's retransmission after it, can delay a request.
const DELAY_MAX: Time = 30_000_000_000;

/// Whether a repeated EndTxn could have ended the transaction that began with `begin`.
pub fn may_explain(ledger: &Ledger<'_>, begin: Action<'_>) -> bool {
    let mut own = ledger.resent.iter().filter(|resent| resent.by == begin.by && resent.topic == begin.topic);
    own.any(|resent| (resent.t..resent.t + DELAY_MAX).contains(&begin.t))
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;
    use super::*;
    use crate::exactly_once::{COMPACTED, Event, TRANSACTIONS};
    use crate::history::Op;

    fn resent(topic: &str) -> Event {
        Event::EndTxnResent { topic: topic.to_owned() }
    }

    fn torn(builder: HistoryBuilder) -> HistoryBuilder {
        builder.begin(&[1, 2]).decide(true).done().scan(0, &[2])
    }

    #[test]
    fn an_anomaly_after_a_repeated_request_is_reported_separately() {
        torn(HistoryBuilder::default().event(resent(TRANSACTIONS))).has(&[NAME]);
    }

    #[test]
    fn a_repeated_request_alone_is_no_anomaly() {
        HistoryBuilder::default().event(resent(TRANSACTIONS)).begin(&[1]).decide(true).done().scan(0, &[1]).is_clean();
    }

    #[test]
    fn a_later_old_or_unrelated_request_explains_nothing() {
        torn(HistoryBuilder::default()).event(resent(TRANSACTIONS)).has(&["torn-txn"]);
        torn(HistoryBuilder::default().event(resent(COMPACTED))).has(&["torn-txn"]);
        torn(HistoryBuilder::default().by("other", Op::ExactlyOnce(resent(TRANSACTIONS)))).has(&["torn-txn"]);
        let mut old = HistoryBuilder::default().event(resent(TRANSACTIONS));
        old.t += DELAY_MAX;
        torn(old).has(&["torn-txn"]);
    }
}
