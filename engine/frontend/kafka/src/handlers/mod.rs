//! Kafka request handlers, one module per family of requests. Handlers translate requests and
//! responses; the rules for logs and groups live elsewhere.

pub(crate) mod acls;
pub(crate) mod cluster;
pub(crate) mod config_resources;
pub(crate) mod configs;
pub(crate) mod features;
pub(crate) mod fetch;
pub(crate) mod groups;
pub(crate) mod metadata;
pub(crate) mod offsets;
pub(crate) mod produce;
pub(crate) mod producers;
pub(crate) mod quorum;
pub(crate) mod quotas;
pub(crate) mod records;
pub(crate) mod replicas;
pub(crate) mod share;
pub(crate) mod topics;
pub(crate) mod transactions;
pub(crate) mod users;
pub(crate) mod versions;

use futures_util::{StreamExt, stream};
use highwater_runtime::task::yield_now;

/// How many items of one request wait for their commits at the same time.
const CONCURRENT_ITEMS_MAX: usize = 128;

/// Starts the `items` of a request in order, so that they share commits. Returns their results in order.
#[expect(clippy::async_yields_async, reason = "`buffered` awaits the items")]
async fn concurrently<T>(items: impl Iterator<Item = impl Future<Output = T>>) -> Vec<T> {
    // An item that commits nothing does not await, and Raft may run on this thread.
    let items = stream::iter(items.enumerate()).then(|(index, item)| async move {
        if index % 16 == 15 {
            yield_now().await;
        }
        item
    });
    items.buffered(CONCURRENT_ITEMS_MAX).collect().await
}
