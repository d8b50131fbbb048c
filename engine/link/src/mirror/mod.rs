//! The controller's part of a pull link: topics, settings, group offsets and promotion.
//!
//! ```text
//!  every few seconds   topics:  Metadata, DescribeConfigs --> create, adopt, grow, configure
//!  every few seconds   groups:  ListGroups, OffsetFetch --> limit to the local records --> coordinators
//!  on request          compare: finds what the source has and the link does not copy
//!  on request          promote: interrupts both, verifies, copies the final offsets, removes the link
//! ```
//! A round can be cancelled at any await: each commit checks what it relies on, and the coordinators
//! reject the offsets of an earlier round.

mod comparison;
mod findings;
mod group_settings;
mod groups;
mod lost_offsets;
mod mirrored_topics;
mod obstacles;
mod partitions;
mod promotion;
mod retained;
mod settings;
mod source;
mod source_groups;
mod source_logs;
mod topic_plan;
mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::join;
use highwater_protocol_peer::CopyRound;
use highwater_runtime::task::{Either, LocalBoxFuture, Notify, Permit, Semaphore, select_biased};
use highwater_runtime::{Backoff, Lock};

use crate::context::LinkContext;
use crate::remote::Remote;
use crate::status::Task;

pub(crate) use comparison::compare;
pub(crate) use partitions::describe_ends;
pub(crate) use promotion::promote;
pub(crate) use retained::read_retained;

/// The shortest and the longest pause between two successful rounds.
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(30);
/// How much longer than a round its pause is. Thousands of topics or a slow network make it longer.
const PAUSE_PER_ROUND: u32 = 4;

/// What a promotion, which may run on any core, shares with the rounds.
pub(crate) struct Shared {
    /// Held by the running promotion.
    promotion: Semaphore,
    is_promoting: AtomicBool,
    promoting_changed: Notify,
    /// The last [`CopyRound::sequence`]. A restart begins a new Raft term.
    sequence: AtomicU64,
    /// The selected groups that have offsets in mirrored topics, or cannot be read.
    groups: Lock<BTreeMap<String, groups::KnownGroup>>,
}

/// No round runs while this exists.
struct Exclusive<'a> {
    shared: &'a Shared,
    _permit: Permit,
}

impl Default for Shared {
    fn default() -> Self {
        Self {
            promotion: Semaphore::new(1),
            is_promoting: AtomicBool::new(false),
            promoting_changed: Notify::default(),
            sequence: AtomicU64::new(0),
            groups: Lock::default(),
        }
    }
}

impl Shared {
    async fn exclusive(&self) -> Exclusive<'_> {
        let permit = self.promotion.acquire().await;
        self.set_promoting(true);
        Exclusive {
            shared: self,
            _permit: permit,
        }
    }

    fn set_promoting(&self, is_promoting: bool) {
        self.is_promoting.store(is_promoting, Ordering::SeqCst);
        self.promoting_changed.notify_all();
    }

    async fn await_promoting(&self, is_promoting: bool) {
        let holds = || self.is_promoting.load(Ordering::SeqCst) == is_promoting;
        self.promoting_changed.wait_until(holds).await;
    }
}

impl Drop for Exclusive<'_> {
    fn drop(&mut self) {
        self.shared.set_promoting(false);
    }
}

/// Runs until the link stops on this broker. It works only while that is the controller.
pub(crate) fn run(context: &Arc<LinkContext>) -> LocalBoxFuture<'_, ()> {
    let metadata = context.broker.metadata();
    let work = async move {
        loop {
            metadata.wait_until(|| metadata.is_controller()).await;
            let deposed = metadata.wait_until(|| !metadata.is_controller());
            let rounds = join(
                repeat(context, Task::Topics, async |remote, _| {
                    topics::round(context, remote).await
                }),
                repeat(context, Task::Groups, async |remote, round| {
                    groups::round(context, remote, round).await
                }),
            );
            select_biased(deposed, Box::pin(rounds)).await;
            context.mirror.groups.lock().clear();
            context.status.set_groups(Vec::new());
            context.status.set_topic_problems(Vec::new());
            context.status.succeed(Task::Topics);
            context.status.succeed(Task::Groups);
        }
    };
    Box::pin(async move {
        let _: Either<(), ()> = select_biased(context.stopping(), work).await;
    })
}

/// Repeats `round` forever. A promotion or a change of the link cancels it, and the next one follows at
/// once. `round` returns why a request has failed.
async fn repeat(
    context: &Arc<LinkContext>,
    task: Task,
    round: impl AsyncFn(&Remote, CopyRound) -> Result<(), String>,
) {
    let (remote, runtime) = (Remote::new(context), context.runtime());
    let (metadata, shared) = (context.broker.metadata(), &context.mirror);
    let mut backoff = Backoff::OUTAGE;
    loop {
        shared.await_promoting(false).await;
        // Taken before `interrupted` is first polled, so a promotion that it misses has a later one.
        let (Some(number), Some(link)) = (next_round(context), context.link()) else {
            backoff.wait(runtime).await;
            continue;
        };
        let changed = metadata.wait_until(|| context.link().as_ref() != Some(&link));
        let interrupted = select_biased(shared.await_promoting(true), changed);
        let round_and_pause = async {
            let start = runtime.mono();
            let outcome = round(&remote, number).await;
            let elapsed = runtime.mono().saturating_sub(start);
            let pause = match outcome {
                Ok(()) => {
                    context.status.succeed(task);
                    backoff = Backoff::OUTAGE;
                    (PAUSE_MIN + PAUSE_PER_ROUND * elapsed).min(PAUSE_MAX)
                }
                Err(failure) => {
                    context.status.fail(task, &failure);
                    backoff.next_delay()
                }
            };
            runtime.sleep(pause).await;
        };
        select_biased(interrupted, Box::pin(round_and_pause)).await;
    }
}

/// The number of a round that begins now; `None` unless this broker is the controller.
fn next_round(context: &LinkContext) -> Option<CopyRound> {
    let metadata = context.broker.metadata();
    let status = metadata.quorum().status();
    let is_controller = status.leader == Some(metadata.broker()) && metadata.is_controller();
    is_controller.then(|| CopyRound {
        term: status.term,
        sequence: context.mirror.sequence.fetch_add(1, Ordering::SeqCst),
    })
}
