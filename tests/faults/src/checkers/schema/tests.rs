//! Tests the schema checkers on small histories.
//!
//! A schema is identified by a number, and `w0/7` is how a report shows the number 7.

use super::*;
use crate::checkers::testing::HistoryBuilder;
use crate::exactly_once::Workload;
use crate::history::{Op, Phase};
use crate::report::{Verdict, judge};

fn entry(schema: Number, version: i32, id: i32) -> Registered {
    Registered { schema, subject: "s".to_owned(), version, id }
}

/// Each request is sent after the previous one has ended.
impl HistoryBuilder {
    fn schema(self, event: impl FnOnce(Time) -> Event) -> Self {
        let since = self.t + 1;
        self.by("schema", Op::Schema(event(since)))
    }

    fn register(self, registered: Registered) -> Self {
        self.schema(|_| Event::Register { node: 1, registered })
    }

    fn soft_delete(self, is_confirmed: bool) -> Self {
        self.schema(|since| Event::Delete { schema: 7, since, is_permanent: false, is_confirmed })
    }

    fn delete_permanently(self) -> Self {
        let delete = |since| Event::Delete { schema: 7, since, is_permanent: true, is_confirmed: true };
        self.soft_delete(true).schema(delete)
    }

    fn fetch_id(self, found: Option<Number>) -> Self {
        self.schema(|since| Event::Fetch { node: 2, since, id: 10, found })
    }

    fn look_up(self, found: Option<Registered>) -> Self {
        self.schema(|since| Event::Lookup { node: 2, since, schema: 7, found })
    }
}

/// Schema 7 is version 1, with id 10.
fn registered() -> HistoryBuilder {
    HistoryBuilder::default().register(entry(7, 1, 10))
}

#[test]
fn a_version_number_may_return_after_a_permanent_deletion() {
    let read = registered().register(entry(7, 1, 10)).fetch_id(Some(7)).look_up(Some(entry(7, 1, 10)));
    read.delete_permanently().fetch_id(Some(7)).fetch_id(None).look_up(None).register(entry(8, 1, 11)).is_clean();
}

#[test]
fn an_id_never_has_another_schema() {
    let expected = ["id 10 has the schemas w0/7 and w0/8"];
    assert_eq!(registered().fetch_id(Some(8)).found(id), expected);
    assert_eq!(registered().delete_permanently().register(entry(8, 1, 10)).found(id), expected);
    assert_eq!(registered().register(entry(7, 1, 11)).found(id), ["schema w0/7 has the ids 10 and 11"]);
}

#[test]
fn versions_are_unique() {
    let expected = ["version 1 of s has the schemas w0/7 and w0/8"];
    assert_eq!(registered().register(entry(8, 1, 11)).found(version), expected);
    assert_eq!(registered().soft_delete(true).register(entry(8, 1, 11)).found(version), expected);
    let moved = registered().look_up(Some(entry(7, 2, 10)));
    assert_eq!(moved.found(version), ["schema w0/7 has the versions 1 and 2 of s"]);
}

#[test]
fn an_id_or_version_that_was_not_deleted_stays() {
    assert_eq!(registered().fetch_id(None).delete_permanently().found(lost), ["node 2 lacks id 10"]);
    assert_eq!(registered().soft_delete(true).fetch_id(None).found(lost), ["node 2 lacks id 10"]);
    assert_eq!(registered().look_up(None).found(lost), ["node 2 lacks the version of schema w0/7"]);
}

#[test]
fn a_deleted_version_stays_deleted() {
    let after = |is_confirmed| registered().soft_delete(is_confirmed).look_up(Some(entry(7, 1, 10)));
    assert_eq!(after(true).found(returned), ["node 2 has the deleted version 1 of s"]);
    after(false).look_up(None).is_clean();
}

#[test]
fn a_run_is_invalid_without_a_registration_through_each_node() {
    let mut builder =
        HistoryBuilder::default().by("faults", Op::Phase { name: Phase::Faults }).register(entry(7, 1, 10));
    builder.history.header.workloads = vec![Workload::Schema];
    let Verdict::Invalid(why) = judge(&Facts::of(&builder.history), &[]) else { panic!("it is incomplete") };
    assert!(!why.contains(&"no registrations through node 1".to_owned()));
    assert!(why.contains(&"no registrations through node 2".to_owned()));
}
