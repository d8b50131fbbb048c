//! Ends all copies between the same two commits, so that a restore has no partial transaction.
//!
//! ```text
//!  hold the commits --> cut the positions --> cut the records --> release --> copy up to the cuts
//! ```
//! The earlier phases have copied nearly everything, so the hold and the rest of the copy are short.
//! Nothing relies on the hold itself: if a commit begins or a leader changes, the cut is taken again.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::{join_all, try_join_all};
use futures_util::{StreamExt, TryStreamExt, stream};
use highwater_metadata::MetadataState;
use highwater_metadata::state::TRANSACTIONS_TOPIC;
use highwater_protocol_peer::{
    CommitHold, CopyPartition, Cut, HoldCommits, PeerRejection, ReleaseCommits, Request, Response,
};
use highwater_runtime::task::{Either, select_biased, timeout};
use highwater_types::{BrokerId, ClusterLevel, plant};

use super::{Attempt, Copies, Job, OnOpenTransaction, Phase, Stop};

/// How long a coordinator may take to respond.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// The first attempt ends if no step completes for this long, and each further one waits twice as long.
const PATIENCE: Duration = Duration::from_secs(2);
/// It stays below the 30 seconds after which Kafka's clients repeat a request.
const PATIENCE_MAX: Duration = Duration::from_secs(16);
/// How often a hold is renewed. It lasts several times as long.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
const CUTS_IN_FLIGHT_MAX: usize = 256;
/// After a failed cut, commits run freely for this many times as long as it took.
const PAUSE_FACTOR: u32 = 10;
/// A cluster whose leaders change during this many copies in a row is broken.
const COPIES_MAX: usize = 20;

impl Attempt<'_> {
    /// Whether a transaction may have committed during the earlier phases.
    pub(super) fn needs_common_cut(&self) -> bool {
        plant!("backup-splits-transactions" => return false);
        let state = self.ctx.metadata.state();
        state.level() >= ClusterLevel::COMMON_CUT && state.topic(TRANSACTIONS_TOPIC).is_some()
    }

    /// Extends `copies` to a common cut.
    pub(super) async fn copy_to_common_cut(&self, mut copies: Copies) -> Result<Copies, Stop> {
        for _ in 0..COPIES_MAX {
            let patience = Cell::new(PATIENCE);
            let cut = async || {
                let doubled = PATIENCE_MAX.min(2 * patience.get());
                Ok(self.cut(&copies, patience.replace(doubled)).await?)
            };
            let mut jobs = self.retry(cut).await?;
            let cuts = Vec::from_iter(jobs.iter().map(|job| job.cut.get()));
            self.copy_each(&mut jobs, OnOpenTransaction::Wait).await?;
            let mut all = jobs.iter().zip(cuts);
            let is_common = all.all(|(job, cut)| job.cut.get() == cut && job.ends_at_cut());
            copies = Copies::from_iter(jobs.into_iter().map(|job| (job.partition, job.copy)));
            if is_common {
                self.ctx.runtime.mark("backup.common-cut");
                return Ok(copies);
            }
            self.ctx.runtime.mark("backup.cut-again");
        }
        Err(Stop::Failed(
            "the partitions cannot be copied up to the same transaction, because their leaders keep \
             changing. See `highwater cluster status`"
                .to_owned(),
        ))
    }

    /// Returns a job with an exact cut for each partition, those with positions first. The commits wait
    /// for as long as some step completes within `patience`.
    async fn cut(&self, copies: &Copies, patience: Duration) -> Result<Vec<Job>, PeerRejection> {
        let runtime = &self.ctx.runtime;
        let (began, before) = (runtime.mono(), self.ctx.metadata.state());
        let holds = holds_of(&before, runtime.draw("backup.hold"))?;
        let advanced_at = Cell::new(began);
        let advance = || advanced_at.set(runtime.mono());
        let is_stalled = || runtime.mono() >= advanced_at.get() + patience;
        let hold = async |(to, hold): &(BrokerId, CommitHold)| {
            while !self.call(*to, HoldCommits(*hold)).await? {}
            advance();
            Ok::<_, PeerRejection>(())
        };
        let held = async {
            try_join_all(holds.iter().map(hold)).await?;
            self.cut_phases(copies, &advance).await
        };
        let renewals = async {
            while !is_stalled() {
                let calls = (holds.iter()).map(|(to, hold)| self.call(*to, HoldCommits(*hold)));
                let renew = async {
                    runtime.sleep(RENEWAL_INTERVAL).await;
                    join_all(calls).await;
                };
                timeout(runtime, 2 * RENEWAL_INTERVAL, renew).await;
            }
            Err(PeerRejection::unavailable(
                "a commit lacks its markers, or a leader does not report its end offset",
            ))
        };
        let (Either::First(jobs) | Either::Second(jobs)) =
            select_biased(Box::pin(held), Box::pin(renewals)).await;
        let releases = holds
            .iter()
            .map(|(to, hold)| self.call(*to, ReleaseCommits(*hold)));
        let mut releases = join_all(releases).await.into_iter();
        let is_intact = releases.all(|release| release == Ok(true));
        let took = runtime.mono() - began;
        match jobs {
            Ok(jobs) if is_intact && self.has_same_leaders(&before, &jobs).await => Ok(jobs),
            failed => {
                runtime.sleep(PAUSE_FACTOR * took.min(PATIENCE_MAX)).await;
                let changed = || {
                    PeerRejection::unavailable(
                        "a transaction committed or a leader changed while the end offsets were read",
                    )
                };
                Err(failed.err().unwrap_or_else(changed))
            }
        }
    }

    async fn cut_phases(
        &self,
        copies: &Copies,
        advance: &dyn Fn(),
    ) -> Result<Vec<Job>, PeerRejection> {
        let mut all = Vec::new();
        let phases = [Phase::Positions, Phase::Records];
        plant!("backup-cuts-data-first" => let phases = [Phase::Records, Phase::Positions]);
        for phase in phases {
            // Read again, because a position may be in a topic that was created just now.
            let state = self.ctx.metadata.state();
            let mut jobs = self.jobs_of(&state, phase, |key| copies.get(&key).cloned());
            let cuts = stream::iter(&mut jobs).map(|job| self.cut_now(&state, job));
            (cuts
                .buffer_unordered(CUTS_IN_FLIGHT_MAX)
                .inspect_ok(|()| advance())
                .try_collect::<()>())
            .await?;
            all.append(&mut jobs);
        }
        Ok(all)
    }

    async fn cut_now(&self, state: &MetadataState, job: &mut Job) -> Result<(), PeerRejection> {
        let partition = state.partition_by_id(job.partition);
        let leader_epoch = partition.expect("the job is from this state").leader_epoch;
        let request = CopyPartition {
            backup: self.running.id,
            partition: job.partition,
            leader_epoch,
            copy: job.copy.clone(),
            cut: Some(Cut::Now),
        };
        let step = self.call_leader(request).await.map_err(|error| {
            let name = state.partition_name(job.partition);
            PeerRejection::Unavailable(format!("partition {name}: {error}"))
        })?;
        job.cut.set(Some((leader_epoch, step.cut)));
        job.copy = step.copy;
        Ok(())
    }

    /// Whether no coordinator of `before` and no leader of `jobs` had a successor when it responded.
    async fn has_same_leaders(&self, before: &MetadataState, jobs: &[Job]) -> bool {
        if !self.ctx.metadata.is_still_controller().await {
            return false;
        }
        let now = self.ctx.metadata.state();
        let is_same = |job: &Job| {
            let partition = now.partition_by_id(job.partition);
            let epoch = job.cut.get().map(|(epoch, _)| epoch);
            partition.is_none_or(|partition| Some(partition.leader_epoch) == epoch)
        };
        holds_of(before, 0) == holds_of(&now, 0) && jobs.iter().all(is_same)
    }

    async fn call<R: Request>(&self, to: BrokerId, request: R) -> Response<R> {
        let response = Box::pin(self.ctx.call(to, request, CALL_TIMEOUT)).await;
        response.map_err(|error| {
            PeerRejection::Unavailable(format!(
                "the transaction coordinator on broker {to}: {error}"
            ))
        })
    }
}

impl Job {
    /// Whether the copy has no record after its exact cut.
    fn ends_at_cut(&self) -> bool {
        let (log, tiered) = (&self.copy.log, &self.copy.tiered);
        match self.cut.get() {
            Some((_, Cut::Exactly(end))) => log.end <= end || log.is_empty() && tiered.is_empty(),
            _ => false,
        }
    }
}

/// A hold with `id` for each transaction coordinator, with its broker.
fn holds_of(state: &MetadataState, id: u64) -> Result<Vec<(BrokerId, CommitHold)>, PeerRejection> {
    let topic = state.topic(TRANSACTIONS_TOPIC);
    let partitions = (0..).zip(topic.iter().flat_map(|topic| &topic.partitions));
    let holds = partitions.map(|(partition, state)| {
        let hold = CommitHold {
            partition,
            leader_epoch: state.leader_epoch,
            id,
        };
        let why = || format!("partition {TRANSACTIONS_TOPIC}-{partition}: it has no leader");
        Ok((
            state
                .leader
                .ok_or_else(|| PeerRejection::Unavailable(why()))?,
            hold,
        ))
    });
    holds.collect()
}
