//! A store with a missing file refuses to open, names the file and changes nothing. It opens once
//! the file is back.

use super::super::{LogClass, LogStore};
use super::tests::{append, copy, files_ending, logs, new_partition, open, recovered, try_open};
use super::{DataDirectory, QuorumLog};
use bytes::Bytes;
use rookery_raft::ids::NodeId;
use rookery_raft::quorum::{Durability, LogWrite, QuorumStorage};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

/// Every file and directory below `directory`, with its content and its time of modification.
fn snapshot(directory: &Path) -> BTreeMap<PathBuf, (Vec<u8>, SystemTime)> {
    let modified = |path: &Path| path.metadata().unwrap().modified().unwrap();
    let mut found = BTreeMap::from([(directory.to_owned(), (Vec::new(), modified(directory)))]);
    for path in fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
        match path.is_dir() {
            true => found.extend(snapshot(&path)),
            false => found.extend([(path.clone(), (fs::read(&path).unwrap(), modified(&path)))]),
        }
    }
    found
}

/// Replaces `file` by `content`, or removes it, for two starts; then puts it back.
fn assert_refused(
    root: &Path,
    file: &Path,
    content: Option<&[u8]>,
    expected: &str,
    start: fn(&Path) -> Option<String>,
) {
    let original = fs::read(file).unwrap();
    content.map_or_else(|| fs::remove_file(file), |content| fs::write(file, content)).unwrap();
    let before = snapshot(root);
    for _ in 0..2 {
        let refusal = start(root).unwrap_or_else(|| panic!("started without {}", file.display()));
        assert!(refusal.contains(expected), "expected {expected}: {refusal}");
        assert!(snapshot(root) == before, "the directory changed without {}", file.display());
    }
    fs::write(file, original).unwrap();
}

fn is_missing(file: &Path) -> String {
    format!(": {} is missing", file.display())
}

fn manifest(database: &Path) -> PathBuf {
    database.join(fs::read_to_string(database.join("CURRENT")).unwrap().trim_end())
}

#[test]
fn a_log_store_that_lacks_a_file_is_refused_and_left_as_it_is() {
    let (live, image) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (store, partition) = (open(live.path()), new_partition());
    append(&logs(&store).get_or_create(partition, LogClass::Hours1).unwrap(), 3, 70_000);
    store.reopen().unwrap();
    let log = logs(&store).get(&partition).unwrap();
    for _ in 0..2 {
        append(&log, 1, 5000);
        store.commit_queue(store.generation()).unwrap().run(|writer| writer.seal_above(0)).unwrap();
    }
    copy(live.path(), image.path());
    let (root, database) = (image.path(), image.path().join("log"));
    // An open would empty the trash.
    fs::write(database.join("0000000000.1.deleted"), b"trash").unwrap();
    let start = |root: &Path| try_open(root).err().map(|error| error.to_string());

    let tables = files_ending(root, "sst");
    assert!(tables.len() >= 3, "of several column families");
    // The segment of the checkpoint, and one between it and the newest.
    let replayed = files_ending(root, "journal").into_iter().skip(1).take(2);
    for file in [database.join("CURRENT"), manifest(&database)].into_iter().chain(tables).chain(replayed) {
        assert_refused(root, &file, None, &is_missing(&file), start);
    }
    assert_refused(root, &database.join("CURRENT"), Some(b""), "CURRENT", start);
    assert_refused(root, &manifest(&database), Some(b""), "MANIFEST", start);
    assert_eq!(recovered(root, partition), (false, 5));
}

#[test]
fn segments_beside_an_index_without_a_checkpoint_are_refused() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    append(&logs(&store).get_or_create(new_partition(), LogClass::Hours1).unwrap(), 1, 5000);
    store.close().unwrap();
    drop(store);
    let empty = tempfile::tempdir().unwrap();
    drop(::rocksdb::DB::open_default(empty.path()).unwrap());
    let current = temp.path().join("log/CURRENT");
    fs::copy(manifest(empty.path()), current.with_file_name("MANIFEST-999999")).unwrap();
    let start = |root: &Path| try_open(root).err().map(|error| error.to_string());
    assert_refused(temp.path(), &current, Some(b"MANIFEST-999999\n"), "names no checkpoint", start);
}

#[test]
fn a_first_start_that_crashed_before_it_had_a_database_is_repeated() {
    let temp = tempfile::tempdir().unwrap();
    drop(DataDirectory::open(temp.path(), NodeId(1)).unwrap());
    fs::create_dir(temp.path().join("log")).unwrap();
    for name in ["LOCK", "LOG", "MANIFEST-000001"] {
        fs::write(temp.path().join("log").join(name), b"").unwrap();
    }
    assert!(!open(temp.path()).log_lost());
}

#[test]
fn a_metadata_log_that_lacks_a_file_or_its_end_is_refused_and_left_as_it_is() {
    fn open_log(root: &Path) -> Result<QuorumLog, String> {
        let mut directory = DataDirectory::open(root, NodeId(1)).unwrap();
        QuorumLog::open(&mut directory, Duration::from_secs(3600)).map_err(|error| error.to_string())
    }
    let temp = tempfile::tempdir().unwrap();
    let (root, quorum) = (temp.path(), temp.path().join("quorum"));
    // The second open moves the first entry into a table. The second entry spans WAL blocks.
    for index in 0..2 {
        let append = LogWrite::Append { index, entry: Bytes::from(vec![1; 100_000]) };
        open_log(root).unwrap().write(&[append], Durability::Synced).unwrap();
    }
    let start = |root: &Path| open_log(root).err();
    let database = quorum.join("log");
    let table = files_ending(&quorum, "sst").pop_last().unwrap();
    for file in [database.join("CURRENT"), manifest(&database), table, quorum.join("sync.mark")] {
        assert_refused(root, &file, None, &is_missing(&file), start);
    }
    let wal = files_ending(&quorum, "log").pop_last().unwrap();
    let whole = fs::read(&wal).unwrap();
    for content in [None, Some(&whole[..50_000]), Some(&whole[..1 << 16])] {
        assert_refused(root, &wal, content, "a write-ahead log (*.log) is missing, truncated or damaged", start);
    }
    assert_eq!(open_log(root).unwrap().load().unwrap().log, Some((0, 1)));
}
