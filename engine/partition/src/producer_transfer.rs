//! A replica that lacks producer state gets it from the leader, or it would store retries twice.
//!
//! ```text
//!  log restarted,           pages from the leader          snapshot fsynced
//!  snapshots lost --> missing ------------------> complete ----------------> may join the ISR
//!                        |  elected
//!                        +--> leaves the ISR and ELR; their last member leads without the state
//! ```

use std::sync::Arc;

use highwater_runtime::warn;
use highwater_types::{Knob, ProducerPage, ReplicaPosition, plant};

use crate::Partition;
use crate::follower::REFETCH_BACKOFF;
use crate::partition::State;
use crate::role::Role;

/// The producers in one page, which then takes at most 4.2 MB.
const PAGE_PRODUCERS_MAX: Knob<usize> = Knob::new("partition.producer.page.count", 20_000);

impl Partition {
    /// Whether this replica may lack the state of producers that have not expired.
    pub fn lacks_producers(&self) -> bool {
        self.lock().log.producers().missing_from().is_some()
    }

    /// Returns the page that the follower at `position` requests, if the log can supply it there.
    pub(crate) fn read_producers(
        &self,
        state: &mut State,
        position: &ReplicaPosition,
    ) -> Option<ProducerPage> {
        let from = position
            .missing_producers
            .filter(|_| !position.requests_log_start())?;
        state
            .log
            .read_producers(position.end, from, PAGE_PRODUCERS_MAX.get())
    }

    /// Applies a page from the leader, and notifies the fetcher when the next request is due.
    pub(crate) fn install_producers(self: &Arc<Self>, state: &mut State, page: &ProducerPage) {
        plant!("producers-not-copied" => {
            state.log.accept_producer_loss();
            return state.subscribers.notify(self.key());
        });
        if !state.log.install_producers(page) {
            return self.notify_after(state, REFETCH_BACKOFF);
        }
        self.runtime.mark("replica.producers-copied");
        self.update_last_stable(state);
        self.start_sync(state);
        state.subscribers.notify(self.key());
    }

    /// Continues with the producer state that is left, if this replica leads.
    pub(crate) fn accept_producer_loss(&self, state: &mut State) {
        if !matches!(state.role, Role::Leading(_)) || state.log.producers().missing_from().is_none()
        {
            return;
        }
        state.log.accept_producer_loss();
        self.runtime.mark("partition.producers-lost");
        warn!(
            self.runtime,
            topic = %self.name().topic,
            partition = self.name().partition,
            epoch = state.epoch.0,
            "partition {}: the producer state is incomplete and no other replica is in the ISR or \
             ELR; the retry of a deleted or corrupt batch may be stored again",
            self.name()
        );
    }
}
