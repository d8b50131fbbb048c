//! Pushes the partitions that this broker leads to another cluster, as an idempotent producer.
//!
//! ```text
//!  log --read--> Source --chunks--> Destination --batches--> Session --Produce--> the other cluster
//!                one for each       one for each
//!                local partition    remote partition
//!                '----------- Sender -----------'
//! ```
//! [`sender::Sender`] makes the decisions, without I/O. [`pusher::Pusher`] is the task around it.
//!
//! The log is the only durable buffer. Records that cannot be sent now are dropped from memory and read
//! again later, except for a batch that may have been appended: that is resent unchanged.

mod admin;
mod batch;
mod chunk;
mod destination;
mod headers;
mod leaders;
mod outcome;
mod pipeline;
mod produce;
mod pusher;
mod read;
mod sender;
mod session;
mod source;
mod target;

use std::sync::Arc;
use std::time::Duration;

use highwater_partition::ReadySet;
use highwater_protocol_peer::PeerRejection;
use highwater_runtime::Lock;
use highwater_runtime::task::{LocalBoxFuture, oneshot, timeout};
use highwater_types::{Offset, TopicIdPartition};

use crate::context::LinkContext;

/// How long a skip may take. It is below the time for which the requesting broker waits.
const SKIP_TIMEOUT: Duration = Duration::from_secs(9);

/// What request handlers on other cores share with the task.
#[derive(Default)]
pub(crate) struct Shared {
    /// Wakes the task for a partition that has changed, or has a skip.
    ready: Arc<ReadySet>,
    skips: Lock<Vec<Skip>>,
}

/// An operator's request to skip a rejected record.
struct Skip {
    key: TopicIdPartition,
    offset: Offset,
    response: oneshot::Sender<Result<(), PeerRejection>>,
}

/// Runs until the link stops on this broker.
pub(crate) fn run(context: &Arc<LinkContext>) -> LocalBoxFuture<'_, ()> {
    Box::pin(pusher::Pusher::new(context).run())
}

/// Skips the rejected record at `offset`, at which the partition `key` has stopped. Returns once that
/// is stored.
pub(crate) async fn skip(
    context: &Arc<LinkContext>,
    key: TopicIdPartition,
    offset: Offset,
) -> Result<(), PeerRejection> {
    if !context.link().is_some_and(|link| link.definition.is_push()) {
        return Err(PeerRejection::impossible("only a push link skips records"));
    }
    let (response, skipped) = oneshot::channel();
    context.push.skips.lock().push(Skip {
        key,
        offset,
        response,
    });
    context.push.ready.notify(key);
    match timeout(context.runtime(), SKIP_TIMEOUT, skipped).await {
        Some(Ok(result)) => result,
        _ => Err(PeerRejection::unavailable(
            "the skip was not stored in time. See `highwater link status`, and repeat it if the \
             partition stops at that record again",
        )),
    }
}
