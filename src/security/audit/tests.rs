//! Tests the audit log's files: the hash chain, retention, failed writes and the queue's limits.
//!
//! The *head* is the hash of the last entry. An *anchor* is a head that is stored in the metadata
//! log.

use super::chain::Chain;
use super::*;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::VecDeque;
use std::fs;
use std::net::Ipv4Addr;
use std::path::PathBuf;

const ALICE: Actor = Actor { principal: "User:alice", address: IpAddr::V4(Ipv4Addr::LOCALHOST), listener: "L" };

/// A node's audit directory, which keeps three files of about four entries.
struct Node {
    config: ChainConfig,
    _directory: tempfile::TempDir,
}

impl Node {
    fn new() -> Self {
        let temporary = tempfile::tempdir().unwrap();
        let directory = temporary.path().join("audit");
        let config = ChainConfig { node: 1, directory, file_bytes: 1000, files: 3, secret: ClusterSecret::of(&[1]) };
        Self { config, _directory: temporary }
    }

    /// Opens the files, writes entries and crashes. Returns the head.
    fn write(&self, count: usize) -> AuditAnchor {
        let mut chain = Chain::open(self.config.clone()).unwrap();
        chain.append(&mut entries(count)).unwrap();
        chain.head().clone()
    }

    fn start(&self) -> (Audit, Arc<AuditLog>) {
        let audit = Audit::enabled(self.config.clone(), false);
        let log = audit.log().unwrap().clone();
        log.start().unwrap();
        (audit, log)
    }

    fn paths(&self) -> Vec<PathBuf> {
        let directory = &self.config.directory;
        files::numbers(directory).unwrap().into_iter().map(|number| files::path(directory, number)).collect()
    }

    fn problems(&self, anchor: Option<&AuditAnchor>) -> String {
        let secrets = std::slice::from_ref(&self.config.secret);
        verify_directory(&self.config.directory, secrets, anchor.cloned().as_slice()).unwrap().problems.join("\n")
    }

    fn edit_last_file(&self, edit: impl FnOnce(&mut Vec<String>)) {
        let path = self.paths().pop().unwrap();
        let mut lines = fs::read_to_string(&path).unwrap().lines().map(str::to_owned).collect();
        edit(&mut lines);
        fs::write(path, lines.join("\n") + "\n").unwrap();
    }
}

fn entries(count: usize) -> VecDeque<AuditEntry> {
    vec![AuditEntry::now(AuditEvent::new(AuditKind::Login, AuditOutcome::Success, ALICE, "PLAIN")); count].into()
}

#[test]
fn crashes_torn_writes_retention_and_key_rotations_leave_the_log_intact() {
    let mut node = Node::new();
    let mut random = StdRng::seed_from_u64(1);
    let first = node.write(1);
    for key in 1..25 {
        node.config.files = random.random_range(2..6);
        node.config.secret.change_to(&[key + 1, key]);
        let head = node.write(random.random_range(1..6));
        node.config.secret.change_to(&[key + 1]);
        let path = node.paths().pop().unwrap();
        let text = fs::read_to_string(&path).unwrap();
        fs::write(path, format!("{text}{}", &text[..random.random_range(0..3) * 40])).unwrap();
        assert_eq!([node.problems(Some(&head)), node.problems(Some(&first))], ["", ""]);
        assert!(node.paths().len() <= 5);
    }
}

#[test]
fn any_edit_of_any_file_is_detected() {
    let node = Node::new();
    let head = node.write(20);
    let mut random = StdRng::seed_from_u64(2);
    for path in node.paths() {
        let original = fs::read(&path).unwrap();
        for round in 0..100 {
            let mut lines: Vec<Vec<u8>> = original.split_inclusive(|byte| *byte == b'\n').map(Vec::from).collect();
            let line = random.random_range(0..lines.len());
            let byte = random.random_range(0..lines[line].len());
            match round % 6 {
                0 => drop(lines.remove(line)),
                1 => lines.insert(line, lines[line].clone()),
                2 => lines.rotate_left(line.max(1)),
                3 => lines.truncate(line),
                4 => lines[line].truncate(byte),
                _ => lines[line][byte] ^= random.random_range(1..=u8::MAX),
            }
            fs::write(&path, lines.concat()).unwrap();
            assert_ne!(node.problems(Some(&head)), "", "round {round} in {path:?}");
            AuditQuery { limit: 100, ..Default::default() }.run(&node.config.directory).unwrap();
        }
        fs::remove_file(&path).unwrap();
        assert_ne!(node.problems(Some(&head)), "", "without {path:?}");
        fs::write(&path, original).unwrap();
    }
    assert_eq!(node.problems(Some(&head)), "");
    let paths = node.paths();
    fs::rename(&paths[1], &paths[0]).unwrap();
    assert!(node.problems(Some(&head)).contains("renamed"));
}

#[test]
fn a_restart_does_not_vouch_for_a_recomputed_chain() {
    let node = Node::new();
    node.write(2);
    node.edit_last_file(|lines| {
        let forged = lines[1].replace("alice", "bob");
        lines[2] = lines[2].replace(&entry::hash(lines[1].as_bytes()), &entry::hash(forged.as_bytes()));
        lines[1] = forged;
    });
    assert!(node.problems(None).contains("line 2: no entry from here on is signed"));
    for _ in 0..2 {
        assert!(node.problems(Some(&node.write(1))).contains("restarted after entries that were changed"));
    }
}

#[test]
fn a_secret_that_was_replaced_in_one_step_is_needed_to_verify() {
    let node = Node::new();
    node.write(1);
    node.config.secret.change_to(&[2]);
    node.write(1);
    assert!(node.problems(None).contains("another cluster secret"));
    node.config.secret.change_to(&[2, 1]);
    assert_eq!(node.problems(None), "");
}

#[tokio::test]
async fn a_new_anchor_does_not_hide_a_removed_tail() {
    for is_removed in [false, true] {
        let node = Node::new();
        let anchor = node.write(2);
        node.edit_last_file(|lines| lines.truncate(3 - usize::from(is_removed)));
        node.write(2);
        let (_, log) = node.start();
        log.reconcile(&anchor).await.unwrap();
        log.stop().await;
        assert_eq!(node.problems(log.heads().borrow().as_ref()).contains("had been removed"), is_removed);
    }
}

#[tokio::test]
async fn an_idle_log_verifies_after_its_key_is_retired() {
    let node = Node::new();
    let (_, log) = node.start();
    assert!(Chain::open(node.config.clone()).is_err(), "the directory is locked");
    tokio::spawn(log.clone().follow_secret());
    log.flush().await;
    let mut heads = log.heads();
    node.config.secret.change_to(&[2]);
    heads.changed().await.unwrap();
    assert_eq!(node.problems(None), "");
    log.stop().await;
}

#[tokio::test]
async fn no_entry_is_written_until_a_generated_secret_is_stored() {
    let mut node = Node::new();
    let missing = node.config.directory.with_file_name("missing");
    let file = missing.join("secret");
    node.config.secret = ClusterSecret::generate(&file);
    let (audit, log) = node.start();
    while audit.finding().is_none() && node.paths().is_empty() {
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
    assert!(node.paths().is_empty());

    fs::create_dir(missing).unwrap();
    log.stop().await;
    node.config.secret = ClusterSecret::load(&file).unwrap();
    assert!(audit.finding().is_none() && !node.paths().is_empty());
    assert_eq!(node.problems(log.heads().borrow().as_ref()), "");
}

#[test]
fn a_failed_write_is_retried_without_loss_or_duplicates() {
    let node = Node::new();
    node.write(1);
    let obstacle = node.config.directory.join("next.tmp");
    fs::create_dir(&obstacle).unwrap();
    let mut chain = Chain::open(node.config.clone()).unwrap();
    let mut pending = entries(6);
    assert!(chain.append(&mut pending).is_err());
    fs::remove_dir(obstacle).unwrap();
    chain.append(&mut pending).unwrap();
    let logins = AuditQuery { kind: Some(AuditKind::Login), limit: 100, ..Default::default() };
    assert_eq!(logins.run(&node.config.directory).unwrap().entries.len(), 7);
    assert_eq!(node.problems(Some(chain.head())), "");
}

#[test]
fn a_flood_of_failed_logins_is_counted_and_hides_no_other_event() {
    let audit = Audit::enabled(Node::new().config, false);
    for i in 0..5000 {
        audit.login(Actor { principal: &format!("User:{}", i / 2), ..ALICE }, "PLAIN", Some("wrong password"));
    }
    audit.login(Actor { address: [127, 0, 0, 2].into(), ..ALICE }, "PLAIN", Some("wrong password"));
    audit.login(ALICE, "PLAIN", None);
    audit.denial(ALICE, "Fetch", "Read", "Topic:t", None, true);
    audit.access(ALICE, "Fetch", "Read", "Topic:not-recorded", None);
    audit.begin_changes(ALICE, "DeleteTopics", [("Topic:t", "")]).unwrap().finish(None);
    let mut queue = audit.log().unwrap().queue.lock();
    queue.end_window();
    let entries = queue.take();
    assert!(entries.len() < 300);
    assert_eq!(entries.iter().map(|entry| entry.count).sum::<u64>(), 5004);
    assert_eq!(entries.iter().filter(|entry| entry.event.principal == ALICE.principal).count(), 4);
}

#[test]
fn changes_are_refused_while_the_queue_is_full_and_none_is_lost() {
    let audit = Audit::enabled(Node::new().config, false);
    let resource = "x".repeat(8 << 10);
    let begin = || audit.begin_changes(ALICE, "CreateAcls", [(&*resource, "")]).ok();
    let running: Vec<Change> = std::iter::from_fn(begin).take(2000).collect();
    let admitted = running.len();
    assert!((900..=queue::CHANGE_BYTES_MAX / resource.len()).contains(&admitted));
    drop(running);
    let take = || audit.log().unwrap().queue.lock().take();
    assert_eq!(take().iter().filter(|entry| entry.event.outcome == AuditOutcome::Unknown).count(), admitted);
    assert!(begin().is_none(), "the writer still holds the entries");
    take();
    assert!(begin().is_some());
}

#[test]
fn failures_do_not_use_up_a_series_and_a_full_queue_does_not_stop_it() {
    let audit = Audit::enabled(Node::new().config, false);
    let queue = &audit.log().unwrap().queue;
    let series = SeriesId::of("g");
    let commit = |error| audit.begin_client_change(ALICE, "OffsetCommit", "Group:g", "", Some(series)).finish(error);
    (0..20).for_each(|_| commit(Some("NOT_COORDINATOR")));
    assert!(!audit.is_routine(series) && queue.lock().take().is_empty());
    assert!(queue.lock().reserve(queue::CHANGE_BYTES_MAX));
    (0..20).for_each(|_| commit(None));
    assert!(audit.is_routine(series));
    queue.lock().end_window();
    assert_eq!(queue.lock().take().iter().map(|entry| entry.count).collect::<Vec<_>>(), [1, 19]);
}

#[test]
fn a_flood_of_commits_is_counted_and_refuses_no_administrative_change() {
    let audit = Audit::enabled(Node::new().config, false);
    let padding = "x".repeat(10_000);
    for offset in 0..10_000 {
        let detail = format!("{offset} {padding}");
        audit.begin_client_change(ALICE, "OffsetCommit", "Group:g", &detail, Some(SeriesId::of(offset))).finish(None);
    }
    audit.begin_changes(ALICE, "CreateAcls", [("Group:g", "")]).unwrap().finish(None);
    let mut queue = audit.log().unwrap().queue.lock();
    queue.end_window();
    let entries = queue.take();
    assert_eq!(entries.len(), 1002);
    assert_eq!(entries.iter().map(|entry| entry.count).sum::<u64>(), 10_001);
}

#[tokio::test]
async fn text_from_clients_cannot_forge_a_line() {
    let mut node = Node::new();
    node.config.file_bytes = 1 << 20;
    let (audit, log) = node.start();
    let name = "User:a\"}\n{\u{1b}[2J\u{9b}\u{202e}\\,\"mac\":\"";
    for _ in 0..3 {
        let resource = "\0é".repeat(50_000);
        audit.begin_changes(Actor { principal: name, ..ALICE }, "x", [(&*resource, "")]).unwrap().finish(None);
    }
    log.stop().await;
    assert!(!fs::read_to_string(&node.paths()[0]).unwrap().contains(['\u{1b}', '\u{9b}', '\0']));
    assert_eq!(node.problems(None), "");
    let found = log.search(AuditQuery { principal: Some(name.into()), limit: 9, ..Default::default() }).await.unwrap();
    assert!(found.entries.iter().map(|entry| entry.sequence).eq([5, 4, 3]));
}
