//! SKELETON
use crate::context::LinkContext;
use highwater_protocol_admin::links::Promotion;
use highwater_protocol_peer::PeerRejection;
use highwater_runtime::task::LocalBoxFuture;
use std::sync::Arc;

/// What request handlers on other cores share with the task.
#[derive(Default)]
pub(crate) struct Shared {}

/// Runs until the link stops on this broker.
pub(crate) fn run(context: &Arc<LinkContext>) -> LocalBoxFuture<'_, ()> {
    Box::pin(context.stopping())
}

pub(crate) async fn promote(_context: &Arc<LinkContext>) -> Result<Promotion, PeerRejection> {
    Err(PeerRejection::Unsupported)
}
