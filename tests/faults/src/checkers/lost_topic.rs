//! lost-topic: a topic whose creation was acknowledged, and which is never deleted, is gone.

use crate::facts::Facts;
use crate::history::{Outcome, Time};

/// Compares the acknowledged creations with the topic list that was read after healing.
pub fn check(facts: &Facts<'_>) -> Vec<(Time, String)> {
    let Some((listed, names)) = &facts.topics else { return Vec::new() };
    let gone =
        |(t, name, outcome): &&(Time, &str, Outcome)| *outcome == Outcome::Ok && t < listed && !names.contains(name);
    facts
        .created
        .iter()
        .filter(gone)
        .map(|(t, name, _)| (*t, format!("topic {name} was created, and is not there")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::testing::HistoryBuilder;
    use super::check;
    use crate::history::{Op, Outcome};

    fn builder(outcome: Outcome, names: &[&str]) -> Vec<String> {
        let names = names.iter().map(|n| (*n).to_owned()).collect();
        let creation = Op::CreateTopic { name: "t".to_owned(), since: 0, outcome };
        HistoryBuilder::default().by("topics", creation).by("faults", Op::Topics { names }).found(check)
    }

    #[test]
    fn an_acknowledged_topic_is_gone() {
        assert_eq!(builder(Outcome::Ok, &["u"]).len(), 1);
    }

    #[test]
    fn a_listed_topic_is_not_lost() {
        assert!(builder(Outcome::Ok, &["t"]).is_empty());
    }

    #[test]
    fn a_topic_whose_creation_has_an_unknown_outcome_may_be_missing() {
        assert!(builder(Outcome::Unknown, &[]).is_empty());
    }
}
