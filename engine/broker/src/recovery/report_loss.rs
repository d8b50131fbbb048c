//! Logs that lost synced records while this broker was down: the front is gone, the log was cut at
//! damage or where nobody knew what had been synced, or it cannot be read at all.
//!
//! The replica copies what it lacks from others. Until then metadata must not name it as one that
//! may lead: the others would cut their logs down to what it has. So this broker tells the
//! controller before it is unfenced.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use highwater_metadata::state::Loss;
use highwater_protocol_peer::{Call, PeerRefusal, Reply};
use highwater_runtime::Runtime;
use highwater_types::TopicId;

use crate::Broker;
use crate::controller::refused;
use crate::lifecycle::start::StartReport;
use crate::membership::registration::{AskError, CALL_LIMIT, why};
use crate::peer::Caller;

/// After this many unexpected answers a report is given up.
const ASKED_MAX: u32 = 100;

/// The pause before a log that could not be read is tried again.
const UNREAD_PAUSE: Duration = Duration::from_secs(1);

impl<R: Runtime> Broker<R> {
    /// Reports logs that lack their front, that may lack other records, or that cannot be read.
    /// Returns once the controller has committed that to the metadata, or the report was given up.
    pub(crate) async fn tell_lost(self: &Arc<Self>, report: &StartReport) {
        if self.cluster.is_alone() || self.runtime.buggify("bug.lost-front-untold") {
            // If the file stays, the next start forgets it.
            let _ = self.data_dir.forget_doubts().await;
            return;
        }
        if report.unread.iter().any(|place| self.others_have(place)) {
            // The device may have failed only once.
            self.runtime.sleep(UNREAD_PAUSE).await;
            self.open_missing().await;
        }
        let catalog = self.catalog();
        let fronts = catalog.partitions().filter(|one| one.lacks_front());
        let lost: BTreeSet<(TopicId, u32)> = fronts
            .map(|partition| partition.key())
            .chain(self.data_dir.doubts())
            .collect();
        let lost: Vec<(TopicId, u32)> = lost.into_iter().collect();
        let count = lost.len();
        if count > 0 && self.report_until_heard(&Call::Lost(lost)).await {
            self.insist(|| self.data_dir.forget_doubts()).await;
            self.runtime.mark("replica.lost-front");
            self.runtime.log(format_args!(
                "the disk lost records of {count} partitions, or may have: this broker leads them once it has them \
                 from another replica"
            ));
        }
        let catalog = self.catalog();
        let is_missing = |place: &&(TopicId, u32)| catalog.with_key(**place).is_none();
        let unread = report.unread.iter().filter(is_missing);
        let unread = unread.filter(|place| self.others_have(place)).copied();
        let unread: Vec<(TopicId, u32)> = unread.collect();
        let count = unread.len();
        if count > 0 && self.report_until_heard(&Call::Unread(unread)).await {
            self.runtime.mark("replica.unread");
            self.runtime.log(format_args!(
                "the disk does not give {count} partitions: other brokers lead them"
            ));
        }
    }

    /// Repeats `call` until the controller has committed it, however long there is no controller.
    /// False: the broker is stopping, or controllers only gave unexpected answers, like those of an
    /// older version.
    pub(crate) async fn report_until_heard(self: &Arc<Self>, call: &Call) -> bool {
        let (mut answer, mut failed) = (String::new(), 0);
        while failed < ASKED_MAX {
            answer = match self.ask_controller(call.clone(), CALL_LIMIT).await {
                Ok(Reply::Registered { .. }) => return true,
                // Such answers do not count, however long they come: this broker must not be
                // unfenced as if its replicas were complete.
                Ok(other @ Reply::Refused(PeerRefusal::Unavailable(_))) => why(&other),
                Err(error @ (AskError::NoController | AskError::NoMajority)) => error.to_string(),
                Ok(other) => {
                    failed += 1;
                    why(&other)
                }
                Err(error) => {
                    failed += 1;
                    error.to_string()
                }
            };
            if self.stopping.load(Ordering::Acquire) {
                return false;
            }
            self.ask_later().await;
        }
        self.runtime.log(format_args!(
            "the controller did not hear what the disk lacks here: {answer}"
        ));
        false
    }

    /// Whether another replica is complete. If this one is the only one, the partition waits for
    /// its device.
    fn others_have(&self, place: &(TopicId, u32)) -> bool {
        let (state, me) = (self.metadata.state(), self.metadata.broker());
        let known = state.partition_by_id(*place);
        known.is_some_and(|known| known.complete().any(|one| one != me))
    }

    /// The controller's side: takes what `from` lost into account.
    pub(crate) async fn take_lost(
        &self,
        from: &Caller,
        lost: Vec<(TopicId, u32)>,
        loss: Loss,
    ) -> Reply {
        if !self.is_registered(from) {
            return Reply::Refused(PeerRefusal::StaleIncarnation);
        }
        let lost: BTreeSet<(TopicId, u32)> = lost.into_iter().collect();
        match self.metadata.lost_records(from.node, &lost, loss).await {
            Ok(index) => Reply::Registered { index },
            Err(error) => refused(error),
        }
    }
}
