//! Finds the retained wills that are late, and would replace another client's newer message.

use std::collections::BTreeSet;
use std::time::Duration;

use highwater_broker::access::Router;
use highwater_record::FrameView;
use highwater_runtime::interval;
use highwater_runtime::task::{LocalBoxFuture, join_all, timeout};
use highwater_types::{Offset, Position, SessionKey, TopicIdPartition, plant};

use crate::mapping::topics;
use crate::peer::RetainedQuery;

/// How long the wills of one round wait for the retained messages.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The lookups that are in flight at once.
const LOOKUPS_MAX: usize = 64;

/// A retained will that a failure or a drain has delayed.
pub(super) struct Candidate<'a> {
    pub(super) key: &'a SessionKey,
    pub(super) name: &'a str,
    /// A message from this offset of `__mqtt_retained` on supersedes the will.
    pub(super) from: Offset,
}

/// The result of [`find`].
pub(super) struct Verdicts {
    pub(super) superseded: BTreeSet<SessionKey>,
    /// The wills whose retained message could not be read in time.
    pub(super) undecided: BTreeSet<SessionKey>,
}

/// Decides which of the `candidates`, whose names all map to `source`, are superseded.
pub(super) async fn find(
    router: &Router,
    source: TopicIdPartition,
    candidates: &[Candidate<'_>],
) -> Verdicts {
    let (runtime, mut superseded, mut decided) = (router.broker().runtime(), BTreeSet::new(), 0);
    let search = async {
        for chunk in candidates.chunks(LOOKUPS_MAX) {
            while await_copy(router, source, chunk[0].name).await.is_none() {
                runtime.sleep(interval::RETRY).await;
            }
            let lookups = chunk
                .iter()
                .map(|it| Box::pin(look_up(router, it)) as LocalBoxFuture<'_, _>);
            superseded.extend(join_all(lookups.collect()).await.into_iter().flatten());
            decided += chunk.len();
        }
    };
    if timeout(runtime, LOOKUP_TIMEOUT, search).await.is_none() {
        runtime.mark("mqtt.will-lookup-failed");
    }
    let undecided = candidates[decided..].iter().map(|will| will.key.clone());
    Verdicts {
        superseded,
        undecided: undecided.collect(),
    }
}

/// Waits until the retained messages reflect all that is committed in `source`.
pub(super) async fn await_copy(
    router: &Router,
    source: TopicIdPartition,
    name: &str,
) -> Option<()> {
    let query = RetainedQuery {
        filter: name.to_owned(),
        after: name.to_owned(),
        starts: vec![(source, router.committed_end(source).await?)],
        awaited: vec![source.topic],
    };
    let retained = topics::retained_partition(router.broker())?;
    let response = router.call_leader(retained, query, LOOKUP_TIMEOUT).await;
    response.ok().map(drop)
}

/// Returns the session key of `will` if it is superseded.
async fn look_up(router: &Router, will: &Candidate<'_>) -> Option<SessionKey> {
    let query = RetainedQuery {
        filter: will.name.to_owned(),
        after: String::new(),
        starts: Vec::new(),
        awaited: Vec::new(),
    };
    let retained = topics::retained_partition(router.broker())?;
    let page = loop {
        match router
            .call_leader(retained, query.clone(), LOOKUP_TIMEOUT)
            .await
        {
            Ok(page) => break page,
            Err(_) => router.broker().runtime().sleep(interval::RETRY).await,
        }
    };
    let message = FrameView::decode(&page.frames, Position(0)).ok()??;
    // The offset precedes the failure, so the client's own last messages can be above it.
    let is_own = message.mqtt()?.client_id == Some(will.key.client_id().as_bytes());
    plant!("will-superseded-by-own-message" => let is_own = false);
    plant!("late-will-published" => return None);
    (!is_own && message.offset >= will.from).then(|| will.key.clone())
}
