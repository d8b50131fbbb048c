//! Pushes the partitions that this broker leads to another cluster, as an idempotent producer.
//!
//! ```text
//!  log --read--> Source --chunks--> Destination --batches--> Session --Produce--> the other cluster
//!                one for each       one for each local and
//!                local partition    each remote partition
//!                '----------- Sender -----------'
//! ```
//! [`sender::Sender`] makes the decisions, without I/O. [`pusher::Pusher`] is the task around it.
//!
//! The log is the only durable buffer. Records that cannot be sent now are dropped from memory and read
//! again later, except for a batch that may have been appended: that is resent unchanged.
//!
//! Before a clean stop or a planned leader change, a partition is paused, and its progress is stored
//! with the producer, sequence number and digest of each such batch. The next leader inherits them: it
//! reads the same records, and resends the same batches. So a batch has records of one local partition.

mod admin;
mod arrival;
mod batch;
mod chunk;
mod destination;
mod headers;
mod leaders;
mod limits;
mod lookup;
mod outcome;
mod pipeline;
mod placement;
mod produce;
mod pusher;
mod read;
pub(crate) mod report;
mod request_limit;
mod sender;
mod session;
mod source;
mod target;
mod transfers;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use highwater_kafka_client::{ClientError, Connection};
use highwater_partition::ReadySet;
use highwater_protocol_peer::PeerRejection;
use highwater_runtime::Lock;
use highwater_runtime::task::{LocalBoxFuture, oneshot, select_biased, timeout};
use highwater_types::{LeaderEpoch, Offset, TopicIdPartition, plant};
use kafka_protocol::messages::{InitProducerIdRequest, ProduceRequest};

use crate::context::LinkContext;

/// How long a skip may take. It is below the time for which the requesting broker waits.
const SKIP_TIMEOUT: Duration = Duration::from_secs(9);

/// What request handlers on other cores share with the task.
#[derive(Default)]
pub(crate) struct Shared {
    /// Wakes the task for a partition that has changed, or has a skip or a transfer.
    ready: Arc<ReadySet>,
    skips: Lock<Vec<Skip>>,
    transfers: transfers::Transfers,
}

/// What a skip applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    Record,
    /// Also the later records in the log that are rejected for the same cause.
    Cause,
}

/// An operator's request to skip a rejected record.
struct Skip {
    key: TopicIdPartition,
    offset: Offset,
    scope: Scope,
    response: oneshot::Sender<Result<(), PeerRejection>>,
}

/// Checks that the broker of `connection` has the requests without which nothing can be pushed.
pub(crate) fn check_versions(connection: &Connection) -> Result<(), ClientError> {
    connection.version::<ProduceRequest>(produce::VERSIONS)?;
    connection.version::<InitProducerIdRequest>(admin::INIT_PRODUCER_VERSIONS)?;
    Ok(())
}

/// Runs until the link stops on this broker.
pub(crate) fn run(context: &Arc<LinkContext>) -> LocalBoxFuture<'_, ()> {
    Box::pin(async {
        let limits = select_biased(context.stopping(), Box::pin(limits::run(context)));
        join(pusher::Pusher::new(context).run(), limits).await;
    })
}

/// Pauses those of `partitions` that the link pushes, because other brokers will lead them in the given
/// epochs. Returns whether the progress of all of them is stored.
pub(crate) fn prepare_transfer(
    context: &LinkContext,
    partitions: &[(TopicIdPartition, LeaderEpoch)],
) -> bool {
    let Some(link) = context.link().filter(|link| link.definition.is_push()) else {
        return true;
    };
    plant!("link-ignores-transfer" => return true);
    let (state, now) = (context.broker.metadata().state(), context.runtime().mono());
    let mut is_ready = true;
    for (key, next) in partitions.iter().copied() {
        if let Some(topic) = state.topic_by_id(key.topic)
            && let Some(partition) = state.partition_by_id(key)
            && state.is_linked(&link, topic)
            && partition.leader_epoch < next
            && !context.push.transfers.announce(key, next, now)
        {
            context.push.ready.notify(key);
            is_ready = false;
        }
    }
    is_ready
}

/// Skips the rejected record at `offset`, at which the partition `key` has stopped. Returns once that
/// is stored.
pub(crate) async fn skip(
    context: &Arc<LinkContext>,
    key: TopicIdPartition,
    offset: Offset,
    scope: Scope,
) -> Result<(), PeerRejection> {
    if !context.link().is_some_and(|link| link.definition.is_push()) {
        return Err(PeerRejection::impossible("only a push link skips records"));
    }
    let (response, skipped) = oneshot::channel();
    context.push.skips.lock().push(Skip {
        key,
        offset,
        scope,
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
