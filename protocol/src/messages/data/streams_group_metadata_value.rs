//! `StreamsGroupMetadataValue`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible 0;

    value StreamsGroupMetadataValue {
        epoch: i32,
        metadata_hash: i64,
    } tagged {
        0 => validated_topology_epoch: i32 = -1,
        1 => last_assignment_configs: Option<Vec<LastAssignmentConfig>>,
        2 => stored_description_topology_epoch: i32 = -1,
        3 => failed_description_topology_epoch: i32 = -1,
    }
    struct LastAssignmentConfig {
        key: SmolStr,
        value: SmolStr,
    }
}
