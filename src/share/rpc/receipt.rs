//! [`Receipt`]: names one delivery of one record to an HTTP consumer, which has no share session
//! and acknowledges with it.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf, BufMut};
use rookery_coordinator::group::share::FencingToken;
use rookery_protocol::checksum::crc32c;
use rookery_raft::ids::{TopicId, TopicIdPartition};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;
use uuid::Uuid;

/// The first byte. It also keeps the text from starting with `-`, like a command-line flag.
const VERSION: u8 = 1;
/// The version and the fields. A CRC-32C follows, so that a typo cannot name another record.
const BODY_BYTES: usize = 45;
const RECEIPT_BYTES: usize = BODY_BYTES + 4;

/// Identifies a locked record. Any node can route it to the leader. It is valid until the lock ends
/// or the share-partition is loaded again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    pub partition: TopicIdPartition,
    pub offset: i64,
    pub(super) token: FencingToken,
    pub(super) acquisition: u64,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the receipt is malformed; pass it exactly as it was received")]
pub struct MalformedReceipt;

impl fmt::Display for Receipt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = Vec::with_capacity(RECEIPT_BYTES);
        bytes.put_u8(VERSION);
        bytes.put_u128(self.partition.topic_id.0.as_u128());
        bytes.put_i32(self.partition.partition);
        bytes.put_i64(self.offset);
        bytes.put_u64(self.token.0);
        bytes.put_u64(self.acquisition);
        bytes.put_u32(crc32c(&bytes));
        f.write_str(&URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for Receipt {
    type Err = MalformedReceipt;

    fn from_str(text: &str) -> Result<Self, MalformedReceipt> {
        let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| MalformedReceipt)?;
        let (mut body, checksum) = bytes.split_at_checked(BODY_BYTES).ok_or(MalformedReceipt)?;
        if checksum != crc32c(body).to_be_bytes() || body.get_u8() != VERSION {
            return Err(MalformedReceipt);
        }
        let topic_id = TopicId(Uuid::from_u128(body.get_u128()));
        let partition = TopicIdPartition { topic_id, partition: body.get_i32() };
        Ok(Self { partition, offset: body.get_i64(), token: FencingToken(body.get_u64()), acquisition: body.get_u64() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_receipt_parses_only_as_it_was_printed() {
        let partition = TopicIdPartition { topic_id: TopicId(Uuid::max()), partition: 3 };
        let receipt = Receipt { partition, offset: 1 << 40, token: FencingToken(7), acquisition: 9 };
        let text = receipt.to_string();
        assert_eq!(text.parse(), Ok(receipt));
        for at in 0..text.len() {
            let (before, rest) = text.split_at(at);
            let typo = if rest.starts_with('A') { 'Q' } else { 'A' };
            for bad in [before.to_owned(), format!("{before}{typo}{}", &rest[1..]), format!("{text}{rest}")] {
                assert_eq!(bad.parse::<Receipt>(), Err(MalformedReceipt), "{bad}");
            }
        }
    }
}
