//! A replica that lacks producer state gets it from the leader, or it would store retries twice.
//!
//! ```text
//!  log restarted,           pages from the leader          snapshot fsynced
//!  snapshots lost --> missing ------------------> complete ----------------> may join the ISR
//!                        |  elected
//!                        +--> leaves the ISR and ELR; their last member leads without the state
//! ```

use highwater_runtime::interval;
use highwater_types::{Knob, ProducerPage, ReplicaPosition, plant};

use crate::replica_state::ReplicaState;

/// The producers in one page, which then takes at most 4.2 MB.
const PAGE_PRODUCERS_MAX: Knob<usize> = Knob::new("partition.producer.page.count", 20_000);

impl ReplicaState {
    /// Returns the page that the follower at `position` requests, if the log can supply it there.
    pub(crate) fn read_producers(&mut self, position: &ReplicaPosition) -> Option<ProducerPage> {
        let from = position
            .missing_producers
            .filter(|_| !position.requests_log_start())?;
        self.log
            .read_producers(position.end, from, PAGE_PRODUCERS_MAX.get())
    }

    /// Applies a page from the leader, and notifies the fetcher when the next request is due.
    pub(crate) fn install_producers(&mut self, page: &ProducerPage) {
        plant!("producers-not-copied" => return self.skip_producer_copy());
        if !self.log.install_producers(page) {
            return self.refetch_after(interval::DISK_RETRY);
        }
        self.runtime.mark("replica.producers-copied");
        self.update_last_stable();
        self.start_sync();
        self.notify_subscribers();
    }

    /// Continues with the producer state that is left, if this replica leads.
    pub(crate) fn accept_producer_loss(&mut self) {
        if !self.role.is_leader() || self.log.producers().missing_from().is_none() {
            return;
        }
        self.log.accept_producer_loss();
        self.runtime.mark("partition.producers-lost");
        log_replica!(
            warn,
            self,
            "partition {}: the producer state is incomplete and no other replica is in the ISR or \
             ELR; the retry of a deleted or corrupt batch may be stored again",
            self.name()
        );
    }
}

/// The planted bug `producers-not-copied`.
#[cfg(debug_assertions)]
impl ReplicaState {
    fn skip_producer_copy(&mut self) {
        self.log.accept_producer_loss();
        self.notify_subscribers();
    }
}
