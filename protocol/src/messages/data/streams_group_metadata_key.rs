//! `StreamsGroupMetadataKey`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible never;

    value StreamsGroupMetadataKey {
        group_id: SmolStr,
    }
}
