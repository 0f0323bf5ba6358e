//! `ShareGroupCurrentMemberAssignmentKey`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible never;

    value ShareGroupCurrentMemberAssignmentKey {
        group_id: SmolStr,
        member_id: SmolStr,
    }
}
