//! Salvage after specific kinds of damage. `campaign` tries random damage.
//!
//! A *salvage* builds a new RocksDB index from what is readable of a damaged one, and keeps the
//! *old store*. The *catalog* is a second copy of the logs' metadata. `run_command` does what
//! `rookery salvage` does, which accepts any loss.

use super::history::{
    Ending, RELEASES, assert_as_reported, assert_has_all_logs, content, extracted, fixture, open_like_a_node, released,
    run_command, template,
};
use super::*;
use crate::rocksdb::journal_tests::{image_of, overwrite};
use crate::rocksdb::tests::{EVERYTHING, append, files_ending, logs, new_partition, open};
use crate::salvage::Uncertainty;
use crate::{LogClass, LogStore};
use std::collections::BTreeMap;
use std::fs;

fn manifest(path: &Path) -> PathBuf {
    path.join("log").join(fs::read_to_string(path.join("log/CURRENT")).unwrap().trim_end())
}

fn zero_sector(file: &Path, at: u64) {
    overwrite(file, at, &vec![0; 512.min(file.metadata().unwrap().len() - at) as usize]);
}

fn files_of(directory: &Path) -> BTreeMap<std::ffi::OsString, Vec<u8>> {
    let files = fs::read_dir(directory).unwrap().map(Result::unwrap).filter(|file| file.path().is_file());
    files.map(|file| (file.file_name(), fs::read(file.path()).unwrap())).collect()
}

#[test]
fn a_damaged_manifest_costs_no_record_and_needs_an_operator_only_after_a_crash() {
    for ending in [Ending::Killed, Ending::Restarted] {
        let (image, written) = template(true, ending);
        zero_sector(&manifest(image.path()), 0);
        let before = files_of(&image.path().join("log"));
        let mut store = open_like_a_node(image.path()).unwrap();
        assert!(!store.log_lost());
        let [old] = &old_stores(image.path()).unwrap()[..] else { panic!("no old store") };
        if ending == Ending::Killed {
            assert!(logs(&store).logs().iter().all(|log| log.failure().is_some()), "removed records may return");
            drop(store);
            run_command(image.path());
            store = open_like_a_node(image.path()).unwrap();
            fs::remove_file(image.path().join(SALVAGED)).unwrap();
        }
        let directory = logs(&store);
        for (id, written) in &written {
            let log = directory.get(id).unwrap();
            assert_eq!(&content(&log).unwrap(), written);
            assert_eq!(log.unreadable().is_some(), ending == Ending::Killed, "obsolete tables may remain");
            append(&directory.get_or_create(new_partition(), log.class()).unwrap(), 1, 1000);
        }
        store.reclaim().unwrap();
        let after = files_of(&old.path);
        assert!(
            before
                .iter()
                .all(|(name, bytes)| after.get(name) == Some(bytes) || name.to_str().unwrap().ends_with(".deleted"))
        );
        old_stores(image.path()).unwrap().iter().for_each(|old| discard(old).unwrap());
        store.reopen().unwrap();
        let directory = logs(&store);
        assert!(written.iter().all(|(id, written)| content(&directory.get(id).unwrap()).unwrap() == *written));
        assert!(directory.logs().iter().all(|log| log.unreadable().is_none()));
    }
}

/// The journal is of no help here, so removed batches return from older tables unless the rules of
/// `log` keep them out.
#[test]
fn no_removed_batch_returns_whichever_table_is_lost() {
    for has_extents in [false, true] {
        let (template, written) = template(has_extents, Ending::Restarted);
        let mut withheld = 0;
        for table in files_ending(template.path(), "sst") {
            let image = image_of(template.path());
            fs::remove_file(image.path().join("log").join(table.file_name().unwrap())).unwrap();
            let refused = open_like_a_node(image.path()).map(drop).unwrap_err();
            assert!(refused.to_string().contains("is missing"), "an operator may put it back: {refused}");
            let report = run_command(image.path());
            assert!(!report.may_lack_logs && !report.lacks_commits, "{report:?}");
            assert_as_reported(image.path(), &written, &report, &table.display().to_string());
            withheld += report.logs.iter().filter(|log| log.loss.uncertain.contains(&Uncertainty::Withheld)).count();
        }
        assert!(withheld >= 2, "a truncated and a compacted log");
    }
}

#[test]
fn a_flipped_bit_in_a_table_costs_no_record() {
    let (template, written) = template(true, Ending::Restarted);
    let tables = files_ending(template.path(), "sst");
    for (number, table) in tables.iter().enumerate() {
        let image = image_of(template.path());
        let bytes = fs::read(table).unwrap();
        let at = bytes.len() * (2 * number + 1) / (2 * tables.len());
        overwrite(&image.path().join("log").join(table.file_name().unwrap()), at as u64, &[bytes[at] ^ 4]);
        let report = run_command(image.path());
        assert!(!report.has_loss(), "byte {at} of {table:?}: {report:?}");
        assert_eq!(assert_as_reported(image.path(), &written, &report, "a flipped bit"), 0);
    }
}

/// One log of small batches, whose table has lost a block.
fn with_lost_block() -> tempfile::TempDir {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let log = logs(&store).get_or_create(new_partition(), LogClass::Hours1).unwrap();
    append(&log, 400, 300);
    log.checkpoint(400).unwrap();
    store.reopen().and_then(|_| store.close()).unwrap();
    let table = files_ending(temp.path(), "sst").into_iter().max_by_key(|path| path.metadata().unwrap().len());
    // Within the last chunk of the time index, which a load reads.
    zero_sector(&table.unwrap(), 141 << 10);
    image_of(temp.path())
}

fn with_unaccepted_loss() -> tempfile::TempDir {
    let image = with_lost_block();
    let store = open_like_a_node(image.path()).unwrap();
    store.request_salvage().unwrap();
    store.reopen().and_then(|_| store.close()).unwrap();
    image
}

#[test]
fn lost_offsets_fail_reads_until_an_operator_accepts_the_loss() {
    check_unaccepted_loss(&with_unaccepted_loss());
}

#[test]
fn the_fixture_of_a_salvaged_store_keeps_its_loss_and_its_report() {
    let image = extracted("salvaged-1");
    let report = old_stores(image.path()).unwrap().remove(0).report.unwrap();
    assert!(report.is_automatic && report.has_loss(), "{report:?}");
    assert!(crate::rocksdb::catalog::read_file(&image.path().join("log")).is_some());
    check_unaccepted_loss(&image);
}

#[test]
#[ignore = "writes a fixture"]
fn write_fixture() {
    let image = with_unaccepted_loss();
    let status = std::process::Command::new("tar")
        .args([
            "-cz",
            "--sort=name",
            "--mtime=2020-01-01",
            "--numeric-owner",
            "--exclude=LOG*",
            "--exclude=OPTIONS-*",
            ".",
        ])
        .current_dir(image.path())
        .stdout(fs::File::create_new(fixture("salvaged-1")).expect("a fixture is never replaced"))
        .status();
    assert!(status.unwrap().success());
}

fn check_unaccepted_loss(image: &tempfile::TempDir) {
    let store = open_like_a_node(image.path()).unwrap();
    let log = logs(&store).logs().remove(0);
    let lost = store.salvage_loss(crate::LocalPartitionId(0)).unwrap().lost.remove(0);
    assert!(lost.start > 0 && lost.end - lost.start <= 12, "one block: {lost:?}");
    assert!(log.unreadable().is_some());
    assert_eq!(log.failure(), None);
    assert_eq!(log.read(0, 400, EVERYTHING).unwrap().next_offset, lost.start);
    assert!(log.read(lost.start, 400, EVERYTHING).is_err() && log.read(lost.end - 1, 400, EVERYTHING).is_err());
    assert_eq!(log.read(lost.end, 400, EVERYTHING).unwrap().next_offset, 400);
    discard(&old_stores(image.path()).unwrap()[0]).unwrap();
    drop(log);
    store.reopen().unwrap();
    assert!(content(&logs(&store).logs()[0]).is_err(), "a discard accepts nothing");
    drop(store);

    let report = run_command(image.path());
    assert_eq!(report.logs[0].loss.lost, std::slice::from_ref(&lost));
    let store = open_like_a_node(image.path()).unwrap();
    let log = logs(&store).logs().remove(0);
    assert_eq!(content(&log).unwrap().batches.len() as i64, 400 - (lost.end - lost.start));
    assert!(log.unreadable().is_some(), "another replica may still have them");
    assert!(discard(&old_stores(image.path()).unwrap()[0]).is_err(), "the replica has not been in sync");
    fs::remove_file(image.path().join(SALVAGED)).unwrap();
    let families = || Database::list_cf(&Default::default(), image.path().join("log")).unwrap();
    assert!(families().contains(&"salvaged".to_owned()), "older versions must refuse the store");
    discard(&old_stores(image.path()).unwrap()[0]).unwrap();
    store.reopen().unwrap();
    assert!(logs(&store).logs()[0].reconsider_salvage_loss(true), "it counts until the replica has asked the bucket");
    store.reopen().unwrap();
    assert!(logs(&store).logs()[0].unreadable().is_none());
    assert!(!families().contains(&"salvaged".to_owned()));
}

#[test]
fn a_dry_run_and_a_dropped_salvage_change_nothing() {
    let image = with_lost_block();
    let before = (files_of(image.path()), files_of(&image.path().join("log")));
    for is_dry_run in [true, false] {
        let mut steps = Vec::new();
        let prepared = salvage(image.path(), is_dry_run, &mut |progress| steps.push(progress.step)).unwrap();
        assert!(prepared.report.has_loss() && prepared.replace.is_none() == is_dry_run);
        steps.dedup();
        assert_eq!(steps, ["reading the index", "checking batches"]);
        drop(prepared);
        assert!(before == (files_of(image.path()), files_of(&image.path().join("log"))));
        assert!(!image.path().join("log.partial").exists());
    }
}

#[test]
fn an_intact_store_is_left_alone_and_a_running_one_is_refused() {
    let (image, _) = template(true, Ending::Killed);
    let prepared = salvage(image.path(), false, &mut |_| {}).unwrap();
    assert!(prepared.replace.is_none() && !prepared.report.has_loss(), "{:?}", prepared.report);
    let _store = open(image.path());
    assert!(salvage(image.path(), false, &mut |_| {}).is_err());
}

#[test]
fn a_crash_during_the_swap_leaves_one_whole_store() {
    let (template, written) = template(true, Ending::Closed);
    zero_sector(&manifest(template.path()), 0);
    let report = run_command(template.path());
    for renames in [&[("log", "log.new")][..], &[("log", "log.new"), ("log.old-1", "log")]] {
        let image = image_of(template.path());
        renames.iter().for_each(|(from, to)| fs::rename(image.path().join(from), image.path().join(to)).unwrap());
        assert!(old_stores(image.path()).unwrap().iter().all(|old| discard(old).is_err()));
        assert_eq!(assert_as_reported(image.path(), &written, &report, "a crash"), 0);
        assert!(!image.path().join("log.new").exists() && !image.path().join("log.lost").exists());
    }
}

/// The tables of the default column family, relative to `path`.
fn metadata_tables(path: &Path) -> Vec<String> {
    let db = crate::rocksdb::inspection::manifest(&path.join("log")).unwrap();
    let tables = db.live_files().unwrap().into_iter().filter(|table| table.column_family_name == "default");
    tables.map(|table| format!("log{}", table.name)).collect()
}

#[test]
fn a_released_store_loses_no_record_with_a_block_of_metadata() {
    for release in RELEASES {
        let (template, written) = released(release);
        for table in metadata_tables(template.path()) {
            let image = image_of(template.path());
            zero_sector(&image.path().join(&table), 0);
            let case = format!("{release}, {table}");
            let report = run_command(image.path());
            assert_has_all_logs(&written, &report, &case);
            assert_eq!(assert_as_reported(image.path(), &written, &report, &case), 0, "{case}: {report:?}");
        }
    }
}

/// The open that discards a commit also frees the log id that the commit had assigned.
#[test]
fn metadata_in_a_discarded_commit_does_not_name_the_batches_of_a_later_log() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let image = image_of(temp.path());
    append(&logs(&store).get_or_create(new_partition(), LogClass::Hours1).unwrap(), 3, 10);
    let discarded = crate::rocksdb::tests::newest_journal(temp.path());

    let later = open(image.path());
    append(&logs(&later).get_or_create(new_partition(), LogClass::Hours1).unwrap(), 3, 20);
    later.reopen().and_then(|_| later.close()).unwrap();
    drop(later);
    metadata_tables(image.path()).iter().for_each(|table| fs::remove_file(image.path().join(table)).unwrap());
    fs::remove_file(image.path().join("log/catalog")).unwrap();
    files_ending(image.path(), "journal").iter().for_each(|segment| fs::write(segment, "").unwrap());
    fs::copy(&discarded, image.path().join("log").join(discarded.file_name().unwrap())).unwrap();
    let survey = Survey::of(&image.path().join("log"), false, &mut |_| {}).unwrap();
    assert!(old_metadata::find(&survey, &image.path().join("log"), &mut |_| {}).unwrap().is_empty());
}

#[test]
fn logs_whose_metadata_is_lost_are_named_by_the_catalog_or_reported() {
    let (template, written) = template(true, Ending::Closed);
    let outdated = fs::read(template.path().join("log/catalog")).unwrap();
    let store = open(template.path());
    append(&logs(&store).get_or_create(new_partition(), LogClass::Hours1).unwrap(), 1, 10);
    store.close().unwrap();
    drop(store);
    metadata_tables(template.path()).iter().for_each(|table| fs::remove_file(template.path().join(table)).unwrap());

    let [exact, older, none] = [(); 3].map(|()| image_of(template.path()));
    fs::write(older.path().join("log/catalog"), outdated).unwrap();
    fs::remove_file(none.path().join("log/catalog")).unwrap();
    let [of_exact, of_older, of_none] = [&exact, &older, &none].map(|image| run_command(image.path()));
    assert!(!of_exact.has_loss(), "{of_exact:?}");
    assert_eq!(assert_as_reported(exact.path(), &written, &of_exact, "exact"), 0);
    assert!(of_older.logs.iter().take(written.len()).all(|log| log.loss.uncertain.contains(&Uncertainty::Metadata)));
    assert_eq!(assert_as_reported(older.path(), &written, &of_older, "outdated"), 0);
    assert!(of_none.may_lack_logs && none.path().join("log.lost").exists());
    assert_has_all_logs(&written, &of_none, "none");
    assert_eq!(assert_as_reported(none.path(), &written, &of_none, "none"), 0);
}

/// A killed store with 20 commits of one batch each, of which one in the middle is zeroed.
fn with_lost_commit() -> (tempfile::TempDir, rookery_raft::ids::TopicIdPartition) {
    let (template, id) = crate::rocksdb::tests::killed(20);
    let journal = crate::rocksdb::tests::newest_journal(template.path());
    let content_of = fs::read(&journal).unwrap();
    let mut headers = (0..content_of.len()).filter(|at| content_of[*at..].starts_with(&content_of[..8]));
    zero_sector(&journal, headers.nth(10).unwrap() as u64);
    (template, id)
}

#[test]
fn a_sole_replica_keeps_the_commits_after_a_lost_one() {
    let (template, id) = with_lost_commit();
    for is_sole in [false, true] {
        let image = image_of(template.path());
        note_replicated(image.path(), !is_sole).unwrap();
        let store = open_like_a_node(image.path()).unwrap();
        assert!(store.log_lost());
        drop(store);
        let report = run_command(image.path());
        let found = content(&logs(&open(image.path())).get(&id).unwrap()).unwrap();
        assert_eq!(found.batches.len() == 19, is_sole, "{report:?}");
        assert_eq!(report.logs[0].loss.lost.len(), usize::from(is_sole));
    }
}

#[test]
fn a_catalog_of_a_commit_that_a_power_loss_has_undone_hides_no_synced_commit() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let log = logs(&store).get_or_create(new_partition(), LogClass::Hours1).unwrap();
    append(&log, 5, 1000);
    let image = image_of(temp.path());
    append(&log, 1, 1000);
    store.reopen().unwrap();
    let mut catalog = fs::read(temp.path().join("log/catalog")).unwrap();
    // Makes it one of the image's generation, in which its commit was not synced.
    let mut set = |key: u8, value: &[u8]| {
        let at = catalog.windows(4).position(|it| it == [1, 1, key, value.len() as u8]).unwrap() + 4;
        catalog[at..at + value.len()].copy_from_slice(value);
    };
    let db = crate::rocksdb::inspection::manifest(&image.path().join("log")).unwrap();
    let end = writer::journal_end(&db, ReadTier::All).unwrap().unwrap();
    set(b'c', &CommitNumbers { commit: 100, synced: 5 }.encode());
    set(b'j', &crate::journal::Position { offset: 1 << 20, ..end }.encode());
    let (keys, crc) = catalog.split_last_chunk_mut::<4>().unwrap();
    *crc = crc32c::crc32c(keys).to_be_bytes();
    fs::write(image.path().join("log/catalog"), catalog).unwrap();
    files_ending(image.path(), "sst").iter().for_each(|table| fs::remove_file(table).unwrap());
    assert_eq!(run_command(image.path()).logs[0].offsets, 0..5);
}

#[test]
fn a_lost_commit_costs_only_its_own_batches_and_each_log_reports_them() {
    let temp = tempfile::tempdir().unwrap();
    let store = open(temp.path());
    let directory = logs(&store);
    let [continued, ended] = [(); 2].map(|()| directory.get_or_create(new_partition(), LogClass::Hours1).unwrap());
    let settle = || store.commit_queue(store.generation()).unwrap().settle().unwrap();
    [&continued, &ended].into_iter().for_each(|log| append(log, 3, 1000));
    let start = crate::rocksdb::journal_tests::end(&store);
    continued.set_class(LogClass::Infinite).unwrap();
    [&continued, &ended].into_iter().for_each(|log| append(log, 1, 1000));
    let end = crate::rocksdb::journal_tests::end(&store);
    ended.checkpoint(4).unwrap();
    append(&continued, 3, 1000);
    settle();
    let image = image_of(temp.path());
    overwrite(&crate::rocksdb::tests::newest_journal(image.path()), start, &vec![0; (end - start) as usize]);

    let store = open_like_a_node(image.path()).unwrap();
    for id in [0, 1] {
        assert_eq!(store.salvage_loss(crate::LocalPartitionId(id)).unwrap().lost, std::slice::from_ref(&(3..4)));
    }
    let log = logs(&store).get(&continued.topic_id_partition()).unwrap();
    assert_eq!(log.read(4, 7, EVERYTHING).unwrap().batches.len(), 3);
}

#[test]
fn a_last_copy_that_cannot_be_salvaged_yet_stays_closed_and_keeps_its_later_commits() {
    let (image, _) = with_lost_commit();
    (1..=OLD_STORES_MAX).for_each(|number| fs::create_dir(image.path().join(format!("log.old-{number}"))).unwrap());
    let refused = open_like_a_node(image.path()).map(drop).unwrap_err();
    assert!(refused.to_string().contains("times already"), "{refused}");
    assert_eq!(run_command(image.path()).logs[0].offsets, 0..20);
}
