//! `ShareGroupTargetAssignmentMetadataKey`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible never;

    value ShareGroupTargetAssignmentMetadataKey {
        group_id: SmolStr,
    }
}
