//! `ShareGroupTargetAssignmentMetadataValue`.

data! {
    versions 0..=0, flexible 0;

    value ShareGroupTargetAssignmentMetadataValue {
        assignment_epoch: i32,
    } tagged {
        0 => assignment_timestamp: i64,
    }
}
