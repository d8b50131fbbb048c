//! SKELETON
use crate::context::LinkContext;
use highwater_protocol_peer::PeerRejection;
use highwater_runtime::task::LocalBoxFuture;
use highwater_types::{Offset, TopicIdPartition};
use std::sync::Arc;

/// What request handlers on other cores share with the task.
#[derive(Default)]
pub(crate) struct Shared {}

/// Runs until the link stops on this broker.
pub(crate) fn run(context: &Arc<LinkContext>) -> LocalBoxFuture<'_, ()> {
    Box::pin(context.stopping())
}

pub(crate) async fn skip(
    _context: &Arc<LinkContext>,
    _key: TopicIdPartition,
    _offset: Offset,
) -> Result<(), PeerRejection> {
    Err(PeerRejection::Unsupported)
}
