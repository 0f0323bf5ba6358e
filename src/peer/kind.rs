//! The number of every request kind, by [`Lane`](super::Lane) (a class of traffic with its own
//! connection). A number is unique on its lane, and never changes once it is released. A node that
//! lacks a kind responds with `PeerError::UnknownKind`.

// `Lane::Control`
pub const QUORUM: u16 = 1;
pub const METADATA_STATE: u16 = 0x7c0;

// `Lane::Controller`; `CONTROLLER` and `COMMAND` also on `Lane::Heartbeat`
pub const CONTROLLER: u16 = 1;
pub const CHANGE_VOTERS: u16 = 2;
pub const TRANSFER_CONTROLLER: u16 = 3;
pub const COMMAND: u16 = 4;
pub const ADDRESSES: u16 = 0x780;
pub const MAY_REBUILD: u16 = 0x781;
pub const REPLACE_VOTER: u16 = 0x782;

// `Lane::Probe`
pub const FENCING_STATUS: u16 = 0x500;
pub const WALL_CLOCK: u16 = 0x501;

// `Lane::Replication`, the only lane that does not use the control runtime
pub const FETCH: u16 = 1;
pub const PROGRESS: u16 = 2;
pub const BATCH: u16 = 3;
pub const DIVERGENCE: u16 = 4;
pub const COPY: u16 = 5;
pub const BATCH_RUN: u16 = 6;
pub const TIGHT_DISKS: u16 = 7;
pub const NEW_COPY: u16 = 8;
pub const VERIFY: u16 = 0x100;
pub const MARKER: u16 = 0x101;
pub const OPEN_TRANSACTIONS: u16 = 0x102;
pub const SHARE_GROUPS: std::ops::RangeInclusive<u16> = 0x200..=0x2ff;
pub const LOAD_STATE: u16 = 0x200;
pub const WRITE_STATE: u16 = 0x201;
pub const CHECK_STATE: u16 = 0x202;
pub const AWAIT_RECORDS: u16 = 0x203;
pub const ACQUIRE: u16 = 0x204;
pub const ACKNOWLEDGE: u16 = 0x205;
pub const END_OFFSETS: u16 = 0x206;
pub const INSPECT: u16 = 0x207;
pub const REVIVE: u16 = 0x208;
pub const LIST_STALLED: u16 = 0x209;
pub const APPEND_DEAD_LETTERS: u16 = 0x20a;
pub const CHECK_STATES: u16 = 0x20b;
pub const MEASURE_BACKLOGS: u16 = 0x20c;
pub const LIST_RETENTION_RISKS: u16 = 0x20d;
pub const PURGE: u16 = 0x20e;
pub const DESCRIBE_READING: u16 = 0x220;
pub const DESCRIBE_HISTORY: u16 = 0x228;
pub const BALANCER_POLL: u16 = 0x300;
pub const BALANCER_STATUS: u16 = 0x301;
pub const BALANCER_DRY_RUN: u16 = 0x302;
pub const ENVELOPE: u16 = 0x400;
pub const SECURITY_STATUS: u16 = 0x401;
pub const AUDIT: u16 = 0x600;
pub const HISTORY: u16 = 0x700;
pub const GROUP_SUMMARIES: u16 = 0x720;
pub const FIRST_GROUP_SUMMARIES: u16 = 0x721;
pub const GROUP_CONTROL: u16 = 0x730;
pub const STALLS: u16 = 0x740;
pub const LIST_CLIENTS: u16 = 0x750;
pub const CLOSE_CLIENTS: u16 = 0x751;
pub const DISK_PROBE: u16 = 0x760;
pub const SUPPORT_REPORT: u16 = 0x770;
pub const IMAGE: u16 = 0x7c1;
pub const UNKNOWN_LOGS: u16 = 0x7c2;
pub const MIRROR_PROGRESS: u16 = 0x840;
pub const MIRROR_REPORT: u16 = 0x841;
pub const MIRROR_START_VERIFICATION: u16 = 0x842;
pub const MIRROR_VERIFICATION: u16 = 0x843;
pub const MIRROR_STORE_OFFSETS: u16 = 0x844;
pub const MIRROR_PREVIEW_PROMOTION: u16 = 0x845;
pub const SCHEMAS_LOG: u16 = 0x880;
pub const SCHEMAS_END: u16 = 0x881;
pub const SCHEMAS_PARTITION_EPOCH: u16 = 0x882;
pub const SCHEMAS_WRITE: u16 = 0x883;
pub const TIERING_STATUS: u16 = 0x8c0;
pub const TIERING_FLUSH: u16 = 0x8c1;
pub const TIERING_GROUPS: u16 = 0x8c2;
pub const TIERING_RESTORE_GROUPS: u16 = 0x8c3;
pub const TIERING_PUBLISH: u16 = 0x8c4;
pub const TIERING_OWNER: u16 = 0x8c5;
pub const TIERING_RESTORE_TOPIC: u16 = 0x8c6;
pub const TIERING_COUNT_MISSING: u16 = 0x8cf;
