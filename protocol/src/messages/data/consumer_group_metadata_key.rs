//! `ConsumerGroupMetadataKey`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible never;

    value ConsumerGroupMetadataKey {
        group_id: SmolStr,
    }
}
