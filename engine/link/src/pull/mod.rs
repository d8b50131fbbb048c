//! SKELETON
use crate::context::LinkContext;
use highwater_runtime::task::LocalBoxFuture;
use std::sync::Arc;

/// Runs until the link stops on this broker.
pub(crate) fn run(context: &Arc<LinkContext>) -> LocalBoxFuture<'_, ()> {
    Box::pin(context.stopping())
}
