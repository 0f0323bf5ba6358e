//! `ConsumerGroupMetadataValue`.

data! {
    versions 0..=0, flexible 0;

    value ConsumerGroupMetadataValue {
        epoch: i32,
    } tagged {
        0 => metadata_hash: i64,
    }
}
