//! `ShareGroupMemberMetadataValue`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible 0;

    value ShareGroupMemberMetadataValue {
        rack_id: Option<SmolStr> = Some("".into()),
        client_id: SmolStr,
        client_host: SmolStr,
        subscribed_topic_names: Vec<SmolStr>,
    }
}
