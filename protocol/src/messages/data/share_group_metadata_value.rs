//! `ShareGroupMetadataValue`.

data! {
    versions 0..=0, flexible 0;

    value ShareGroupMetadataValue {
        epoch: i32,
        metadata_hash: i64,
    }
}
