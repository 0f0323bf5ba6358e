//! AlterShareGroupOffsets (key 91, KIP-932): resets the start offsets of an empty share group.

use super::Handlers;
use super::context::RequestContext;
use rookery_coordinator::group::GroupType;
use rookery_protocol::messages::{AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse};

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: AlterShareGroupOffsetsRequest,
) -> AlterShareGroupOffsetsResponse {
    let result = async {
        handlers.groups.check_enabled(&handlers.broker.image(), GroupType::Share)?;
        handlers.groups.alter_share_offsets(request).await
    };
    match result.await {
        Ok(responses) => AlterShareGroupOffsetsResponse { responses, ..Default::default() },
        Err(error) => AlterShareGroupOffsetsResponse {
            error_code: error.code.code(),
            error_message: error.message.map(Into::into),
            ..Default::default()
        },
    }
}
