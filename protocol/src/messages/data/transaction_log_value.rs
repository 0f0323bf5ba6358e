//! `TransactionLogValue`.

use smol_str::SmolStr;

data! {
    versions 0..=1, flexible 1;

    value TransactionLogValue {
        producer_id: i64,
        producer_epoch: i16,
        transaction_timeout_ms: i32,
        transaction_status: i8,
        transaction_partitions: Option<Vec<PartitionsSchema>> = Some(vec![]),
        transaction_last_update_timestamp_ms: i64,
        transaction_start_timestamp_ms: i64,
    } tagged {
        0 => previous_producer_id: i64 [from(1)] = -1,
        1 => next_producer_id: i64 [from(1)] = -1,
        2 => client_transaction_version: i16 [from(1)],
        3 => next_producer_epoch: i16 [from(1)] = -1,
    }
    struct PartitionsSchema {
        topic: SmolStr,
        partition_ids: Vec<i32>,
    }
}
