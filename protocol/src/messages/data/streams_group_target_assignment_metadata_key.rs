//! `StreamsGroupTargetAssignmentMetadataKey`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible never;

    value StreamsGroupTargetAssignmentMetadataKey {
        group_id: SmolStr,
    }
}
