//! Compares records and snapshots with their stored bytes, in both directions.

use crate::image::{MetadataImage, read_snapshot, write_snapshot};
use crate::record::{MetadataRecord, decode_records, encode_records};

/// `frame` has the type, the version and the fields.
pub(super) fn assert_frame(record: MetadataRecord, frame: &[u8]) {
    // An entry starts with its format, the number of records and the length of the first frame.
    let expected = [&[1, 1, frame.len() as u8][..], frame].concat();
    assert_eq!(encode_records(std::slice::from_ref(&record)), expected, "{record:?}");
    assert_eq!(decode_records(&expected), Ok(vec![record]));
}

/// `item`, with its tag, is all that `image` adds to the snapshot of an empty image.
pub(super) fn assert_snapshot_item(image: &MetadataImage, item: &[u8]) {
    let voters = encode_records(&[MetadataRecord::Voters(Vec::new())]);
    // The offset (-1) and the voters come before `item`. The end marker counts four items.
    let chunk = [&[1, 1, 13, voters.len() as u8][..], &voters[..], item, &[7, 0, 0, 4]].concat();
    let header = [chunk.len() as u32, crc_fast::crc32_iscsi(&chunk)].map(u32::to_be_bytes).concat();
    let expected = [&b"RKSN\x01"[..], &header[..], &chunk[..]].concat();
    let mut written = Vec::new();
    write_snapshot(image, &mut written).unwrap();
    assert_eq!(written, expected);
    assert_eq!(&read_snapshot(&expected[..]).unwrap(), image);
}
