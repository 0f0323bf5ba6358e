//! `ShareGroupMemberMetadataKey`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible never;

    value ShareGroupMemberMetadataKey {
        group_id: SmolStr,
        member_id: SmolStr,
    }
}
