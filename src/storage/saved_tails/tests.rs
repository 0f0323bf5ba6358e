//! Tests the files of saved tails: their stored bytes, their listing, and the detection of damage.
//!
//! A *saved tail* holds the records that a replica has removed from the end of a diverged log.

use super::format::{END, put_frame};
use super::*;
use rookery_raft::ids::{LeaderEpoch, TopicId, TopicIdPartition};

fn header() -> TailHeader {
    TailHeader {
        topic: "t".repeat(249),
        id: TopicIdPartition { topic_id: TopicId::random(), partition: 3 },
        start_offset: 5,
        end_offset: 7,
        last_epoch: LeaderEpoch(2),
        high_watermark: 6,
        saved_ms: 1000,
        retention_ms: None,
        is_set_aside: false,
    }
}

fn content(header: &TailHeader) -> Vec<u8> {
    let mut bytes = header.encode();
    [b"first", &b"second"[..], END].iter().for_each(|payload| put_frame(&mut bytes, payload));
    bytes
}

#[test]
fn only_a_complete_file_is_listed_and_a_repeated_copy_replaces_it() {
    let directory = tempfile::tempdir().unwrap();
    for tails in [SavedTails::in_data_directory(directory.path()), SavedTails::in_memory()] {
        let header = header();
        let content = content(&header);
        tails.remove_partial().unwrap();
        for listed in 0..2 {
            tails.append(&header, b"left by a crash", true).unwrap();
            tails.append(&header, &content[..30], true).unwrap();
            tails.append(&header, &content[30..], false).unwrap();
            assert_eq!(tails.list().unwrap().count(), listed);
            tails.complete(&header).unwrap();
        }
        tails.append(&header, b"left by a crash", true).unwrap();
        tails.remove_partial().unwrap();
        assert_eq!(tails.names("").unwrap().len(), 1);
        assert_eq!(tails.batches(header.id), ["first", "second"]);
    }
}

#[test]
fn every_truncation_changed_byte_and_extension_of_a_file_is_an_error() {
    let read = |bytes: Vec<u8>| -> io::Result<()> {
        let mut reader = TailReader::new(Box::new(io::Cursor::new(bytes)))?;
        while reader.next_batch()?.is_some() {}
        Ok(())
    };
    let content = content(&header());
    read(content.clone()).unwrap();
    assert!(read(content.repeat(2)).is_err());
    for at in 0..content.len() {
        assert!(read(content[..at].to_vec()).is_err(), "cut at {at}");
        let mut changed = content.clone();
        changed[at] ^= 0x10;
        assert!(read(changed).is_err(), "changed at {at}");
    }
}

#[test]
fn the_stored_bytes_do_not_change() {
    let id = TopicIdPartition { topic_id: TopicId(uuid::Uuid::from_u128(7)), partition: 3 };
    let stored: [&[u8]; 7] = [
        b"rookery saved tail 1\n",
        b"\x00\x00\x00\xa6\x83\x64\xb2\x25",
        br#"{"topic":"t","id":{"topic_id":"00000000-0000-0000-0000-000000000007","partition":3},"#,
        br#""start_offset":5,"end_offset":7,"last_epoch":2,"high_watermark":6,"saved_ms":1000}"#,
        b"\x00\x00\x00\x05\x8a\x3e\xa1\x50first",
        b"\x00\x00\x00\x06\x7a\xfd\x94\x28second",
        b"\x00\x00\x00\x03\xaf\xc1\x5d\x22end",
    ];
    assert_eq!(content(&TailHeader { topic: "t".into(), id, ..header() }), stored.concat());
}
