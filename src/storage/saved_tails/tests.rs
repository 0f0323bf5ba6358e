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
