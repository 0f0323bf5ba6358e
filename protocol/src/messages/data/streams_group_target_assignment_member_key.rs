//! `StreamsGroupTargetAssignmentMemberKey`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible never;

    value StreamsGroupTargetAssignmentMemberKey {
        group_id: SmolStr,
        member_id: SmolStr,
    }
}
