//! dirty-read: a `read_committed` consumer received a value before its writer requested the commit.

use super::Finding;
use crate::facts::Facts;
use crate::history::shown;

/// A poll is recorded after it returns, and a decision before it is sent, so the order is certain.
pub fn check<'a>(facts: &Facts<'a>) -> Vec<Finding<'a>> {
    let early = facts.ledger.observed_values().filter_map(|(poll, value)| {
        let write = facts.ledger.write_of(value)?;
        let what = || format!("was still open when {} read {}", poll.by, shown(value));
        (poll.t < write.commit_requested?).then(|| Finding::about(write, &what()))
    });
    early.collect()
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;

    #[test]
    fn a_read_before_the_commit_request_is_dirty() {
        HistoryBuilder::default().begin(&[1]).observe(&[1]).decide(true).done().scan(0, &[1]).has(&["dirty-read"]);
    }

    #[test]
    fn a_read_may_overtake_the_commit_response() {
        HistoryBuilder::default().begin(&[1]).decide(true).observe(&[1]).done().scan(0, &[1]).is_clean();
    }
}
