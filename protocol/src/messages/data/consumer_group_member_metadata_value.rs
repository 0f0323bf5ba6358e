//! `ConsumerGroupMemberMetadataValue`.

use bytes::Bytes;
use smol_str::SmolStr;

data! {
    versions 0..=0, flexible 0;

    value ConsumerGroupMemberMetadataValue {
        instance_id: Option<SmolStr> = Some("".into()),
        rack_id: Option<SmolStr> = Some("".into()),
        client_id: SmolStr,
        client_host: SmolStr,
        subscribed_topic_names: Vec<SmolStr>,
        subscribed_topic_regex: Option<SmolStr> = Some("".into()),
        rebalance_timeout_ms: i32 = -1,
        server_assignor: Option<SmolStr> = Some("".into()),
    } tagged {
        0 => classic_member_metadata: Option<ClassicMemberMetadata>,
    }
    struct ClassicMemberMetadata {
        session_timeout_ms: i32,
        supported_protocols: Vec<ClassicProtocol>,
    }
    struct ClassicProtocol {
        name: SmolStr,
        metadata: Bytes,
    }
}
