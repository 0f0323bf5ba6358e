//! `StreamsGroupMemberMetadataValue`.

use smol_str::SmolStr;

data! {
    versions 0..=0, flexible 0;

    value StreamsGroupMemberMetadataValue {
        instance_id: Option<SmolStr> = Some("".into()),
        rack_id: Option<SmolStr> = Some("".into()),
        client_id: SmolStr,
        client_host: SmolStr,
        rebalance_timeout_ms: i32 = -1,
        topology_epoch: i32,
        process_id: SmolStr,
        user_endpoint: Option<Endpoint>,
        client_tags: Vec<KeyValue>,
    }
    struct Endpoint {
        host: SmolStr,
        port: u16,
    }
    struct KeyValue {
        key: SmolStr,
        value: SmolStr,
    }
}
