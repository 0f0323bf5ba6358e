//! DeleteShareGroupOffsets (key 92, KIP-932): deletes topics from an empty share group.

use super::Handlers;
use super::context::RequestContext;
use rookery_coordinator::group::GroupType;
use rookery_protocol::messages::{DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse};

pub async fn handle(
    handlers: &Handlers,
    _context: &mut RequestContext,
    request: DeleteShareGroupOffsetsRequest,
) -> DeleteShareGroupOffsetsResponse {
    let result = async {
        handlers.groups.check_enabled(&handlers.broker.image(), GroupType::Share)?;
        handlers.groups.delete_share_offsets(request).await
    };
    match result.await {
        Ok(responses) => DeleteShareGroupOffsetsResponse { responses, ..Default::default() },
        Err(error) => DeleteShareGroupOffsetsResponse {
            error_code: error.code.code(),
            error_message: error.message.map(Into::into),
            ..Default::default()
        },
    }
}
