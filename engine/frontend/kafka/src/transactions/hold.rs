//! Lets a backup hold the commits of a coordinator while it cuts the partitions (ADR 43).

use std::sync::Arc;
use std::time::Duration;

use highwater_broker::coordinator::Shard;
use highwater_coordinator::transactions::{Event, TransactionCoordinator};
use highwater_protocol_peer::{
    CommitHold, Handlers, HoldCommits, PeerRejection, ReleaseCommits, Response,
};

use super::Transactions;
use crate::KafkaFrontend;

/// How long one request waits for the commits that have begun.
const MARKERS_TIMEOUT: Duration = Duration::from_secs(2);
const FIRST_PAUSE: Duration = Duration::from_millis(1);

pub(super) fn add_handlers(frontend: &Arc<KafkaFrontend>, handlers: &mut Handlers) {
    handlers.add(frontend, async |this, _, HoldCommits(hold)| {
        begin(&this, hold).await
    });
    handlers.add(frontend, async |this, _, ReleaseCommits(hold)| {
        let shard = shard_of(&this, hold)?;
        let is_intact = shard.read(|coordinator| coordinator.is_hold_intact(hold.id));
        shard.event(Event::ReleaseCommits(hold.id));
        is_intact.map_err(PeerRejection::unavailable)
    });
}

async fn begin(frontend: &KafkaFrontend, hold: CommitHold) -> Response<HoldCommits> {
    let (shard, runtime) = (shard_of(frontend, hold)?, frontend.broker.runtime());
    shard.event(Event::HoldCommits(hold.id));
    let (deadline, mut pause) = (runtime.mono() + MARKERS_TIMEOUT, FIRST_PAUSE);
    while (shard.read(TransactionCoordinator::is_committing)).map_err(PeerRejection::unavailable)? {
        if runtime.mono() >= deadline {
            return Ok(false);
        }
        runtime.sleep(pause).await;
        pause += pause / 2;
    }
    Ok(true)
}

fn shard_of(
    frontend: &KafkaFrontend,
    hold: CommitHold,
) -> Result<Arc<Shard<Transactions>>, PeerRejection> {
    let shard = frontend.transactions.shard_at(hold.partition);
    let shard = shard.map_err(PeerRejection::unavailable)?;
    let is_current = shard.epoch() == hold.leader_epoch;
    (is_current.then_some(shard))
        .ok_or_else(|| PeerRejection::unavailable("the coordinator has changed"))
}
