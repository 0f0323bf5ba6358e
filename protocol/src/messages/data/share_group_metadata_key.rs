//! `ShareGroupMetadataKey`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible never;

    value ShareGroupMetadataKey {
        group_id: SmolStr,
    }
}
