//! Lets an operator move the copy of retained messages past records that cannot be copied.
//!
//! The copier never skips by itself, because a repair or free disk space may still save the records.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_broker::access::{RESPONSE_TIMEOUT, Router};
use highwater_protocol_admin::SkipRetained;
use highwater_protocol_peer::{PeerRejection, Response};
use highwater_runtime::task::{oneshot, timeout};
use highwater_runtime::{Lock, Runtime, warn};
use highwater_types::{Offset, TopicIdPartition};

use super::sources;
use crate::mapping::topics;
use crate::peer::SkipCopy;

/// How long a request waits for the copier. It has no effect afterwards.
const SKIP_TIMEOUT: Duration = Duration::from_secs(5);

/// The requests that wait for the copier, at most one for each source partition.
#[derive(Default)]
pub(super) struct SkipRequests(Lock<BTreeMap<TopicIdPartition, SkipRequest>>);

pub(super) struct SkipRequest {
    pub(super) before: Offset,
    response: oneshot::Sender<Option<Offset>>,
}

impl SkipRequests {
    /// Waits until the copy of `source` has reached `before`, by skipping if it fails earlier.
    pub(super) async fn request(
        &self,
        runtime: &Runtime,
        source: TopicIdPartition,
        before: Offset,
    ) -> Response<SkipCopy> {
        let (response, reply) = oneshot::channel();
        self.0
            .lock()
            .insert(source, SkipRequest { before, response });
        match timeout(runtime, SKIP_TIMEOUT, reply).await {
            Some(Ok(first_skipped)) => Ok(first_skipped),
            _ => Err(PeerRejection::unavailable(
                "the copy is still in progress, or __mqtt_retained is unavailable",
            )),
        }
    }

    /// Returns the request that the copy of `source` must apply, now that it is at `from`. Responds
    /// to one that it has passed.
    pub(super) fn take(
        &self,
        source: TopicIdPartition,
        from: Offset,
        has_failed: bool,
    ) -> Option<SkipRequest> {
        let mut requests = self.0.lock();
        let is_reached = requests.get(&source)?.before <= from;
        if !is_reached && !has_failed {
            return None;
        }
        let request = requests
            .remove(&source)
            .filter(|it| !it.response.is_canceled())?;
        if is_reached {
            request.respond(None);
            return None;
        }
        Some(request)
    }
}

impl SkipRequest {
    pub(super) fn respond(self, first_skipped: Option<Offset>) {
        // The request may have timed out.
        let _ = self.response.send(first_skipped);
    }
}

/// Handles [`SkipRetained`].
pub(crate) async fn request_skip(
    router: &Router,
    (topic, index): (&str, u32),
    before: Offset,
) -> Response<SkipRetained> {
    let broker = router.broker();
    let impossible = |why| Err(PeerRejection::Impossible(why));
    let mut all = sources(broker).into_iter();
    let source = all.find(|(key, history)| history.name() == topic && key.partition == index);
    let Some(((partition, _), retained)) = source.zip(topics::retained_partition(broker)) else {
        return impossible(format!(
            "{topic}-{index} does not exist or stores no MQTT messages; see `highwater map list`"
        ));
    };
    match router.committed_end(partition).await {
        Some(end) if before <= end => {}
        Some(end) => return impossible(format!("{topic}-{index} ends at offset {end}")),
        None => {
            return Err(PeerRejection::unavailable(format_args!(
                "{topic}-{index} is unavailable"
            )));
        }
    }
    let call = SkipCopy { partition, before };
    router.call_leader(retained, call, RESPONSE_TIMEOUT).await
}

/// Logs that the copy of `source` keeps failing at `from`, unless the whole partition is unavailable.
pub(super) async fn report_blocked(
    router: &Router,
    (topic, source): (&str, TopicIdPartition),
    from: Offset,
) {
    if router.committed_end(source).await > Some(from) {
        let partition = source.partition;
        warn!(
            router.broker().runtime(),
            topic = topic,
            partition = partition,
            "cannot copy the retained messages of {topic}-{partition} from offset {from}: the \
             records are unreadable, or __mqtt_retained cannot be written. Retention and new MQTT \
             subscriptions wait. If neither can be repaired, run `highwater topic skip-retained \
             {topic} -p {partition} --before OFFSET`"
        );
    }
}
