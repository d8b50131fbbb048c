//! Collects what the tasks of one link report, and logs each problem when it begins.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use highwater_metadata::state::RETAINED_TOPIC;
use highwater_protocol_admin::links::{
    BrokerLinkStatus, DOWN, GroupLinkStatus, LinkProblem, PAUSED, PartitionLinkStatus,
};
use highwater_runtime::{Lock, LogLimiter, Runtime, info, warn};
use highwater_types::BrokerId;

const RETAINED_PROBLEM_LIFETIME: Duration = Duration::from_secs(20);

/// The tasks that send requests to the other cluster. Each can fail by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Task {
    /// Produces or fetches the records.
    Records,
    /// On the controller: copies topics and their settings.
    Topics,
    /// On the controller: copies group offsets.
    Groups,
    /// Takes the commands of `--down`.
    Commands,
    /// On the controller: calls the other cluster regularly, also while there is nothing to push.
    Reports,
}

/// Explains the lag of `partitions` by the other cluster's `quota`, unless they have another problem.
pub(crate) fn note_throttling(partitions: &mut [PartitionLinkStatus], quota: &str) {
    let problem = LinkProblem::passing(format!(
        "the other cluster throttles the link. Raise the quota {quota} or request_percentage of its \
         user or client id there"
    ));
    for status in partitions {
        if status.problem.is_none() && (status.lag_records != Some(0) || status.lag_ms > 0) {
            status.problem = Some(problem.clone());
        }
    }
}

/// The status of one link on this broker.
pub(crate) struct StatusBoard {
    runtime: Runtime,
    name: String,
    failure_log: LogLimiter,
    problem_log: LogLimiter,
    missed_log: LogLimiter,
    repeat_log: LogLimiter,
    state: Lock<State>,
}

#[derive(Default)]
struct State {
    failures: BTreeMap<Task, String>,
    /// Whether the log shows a failure whose end it does not show yet.
    is_failure_logged: bool,
    record_count: u64,
    wire_bytes: u64,
    looped_count: u64,
    possible_repeat_count: u64,
    partitions: Vec<PartitionLinkStatus>,
    topic_problems: Vec<(String, LinkProblem)>,
    groups: Vec<GroupLinkStatus>,
    /// Why the source's retained messages could not be read, and until when that is reported.
    retained_problem: Option<(LinkProblem, Duration)>,
    /// From the controller: the pushed topics whose raised limits are not copied.
    limit_problems: Vec<(String, LinkProblem)>,
    /// Why the commands of `--down` do not arrive, if this broker takes them.
    down_problem: Option<(String, LinkProblem)>,
}

impl StatusBoard {
    pub(crate) fn new(runtime: &Runtime, name: &str) -> Self {
        Self {
            runtime: runtime.clone(),
            name: name.to_owned(),
            failure_log: LogLimiter::default(),
            problem_log: LogLimiter::default(),
            missed_log: LogLimiter::default(),
            repeat_log: LogLimiter::default(),
            state: Lock::default(),
        }
    }

    /// Reports that the requests of `task` fail.
    pub(crate) fn fail(&self, task: Task, failure: &dyn Display) {
        let mut state = self.state.lock();
        let failure = highwater_types::escaped(&failure.to_string(), &[]);
        if failure == PAUSED {
            // The report has it for exactly as long as it applies.
            return;
        }
        self.runtime.mark("link.failed");
        if self.failure_log.allows(self.runtime.mono()) {
            warn!(
                self.runtime,
                "link {}: {failure}. It keeps trying", self.name
            );
            state.is_failure_logged = true;
        }
        state.failures.insert(task, failure);
    }

    /// Reports that the requests of `task` succeed, or that it has none to send.
    pub(crate) fn succeed(&self, task: Task) {
        let mut state = self.state.lock();
        state.failures.remove(&task);
        if state.failures.is_empty() && std::mem::take(&mut state.is_failure_logged) {
            info!(self.runtime, "link {}: requests no longer fail", self.name);
        }
    }

    /// Counts records that were copied, and the bytes of their batches on the wire.
    pub(crate) fn count_copied(&self, record_count: u64, wire_bytes: u64) {
        let mut state = self.state.lock();
        state.record_count += record_count;
        if record_count > 0 {
            state.failures.remove(&Task::Reports);
        }
        state.wire_bytes += wire_bytes;
    }

    /// Counts records that were not pushed, because they had already been in the other cluster.
    pub(crate) fn count_looped(&self, record_count: u64) {
        self.state.lock().looped_count += record_count;
    }

    /// Counts records that are sent to the remote `topic` again, although it may have them and may not
    /// recognize them.
    pub(crate) fn count_possible_repeats(&self, topic: &str, count: usize, why: &str) {
        self.state.lock().possible_repeat_count += count as u64;
        if self.repeat_log.allows(self.runtime.mono()) {
            warn!(
                self.runtime,
                "link {}: {count} records may arrive twice in {topic}, because it cannot tell whether \
                 an earlier attempt has stored them: {why}",
                self.name
            );
        }
    }

    pub(crate) fn possible_repeat_count(&self) -> u64 {
        self.state.lock().possible_repeat_count
    }

    /// Replaces the partitions that this broker leads. Call it once a tick.
    pub(crate) fn set_partitions(&self, partitions: Vec<PartitionLinkStatus>) {
        let mut state = self.state.lock();
        let problems = |partitions: &[PartitionLinkStatus]| {
            let with_names = partitions.iter().filter_map(|status| {
                let problem = status.problem.clone()?;
                Some((format!("{}-{}", status.topic, status.partition), problem))
            });
            Vec::from_iter(with_names)
        };
        self.log_new(&problems(&state.partitions), &problems(&partitions));
        self.log_missed(&state.partitions, &partitions);
        state.partitions = partitions;
    }

    /// Replaces the selected topics that are not copied, or not completely.
    pub(crate) fn set_topic_problems(&self, problems: Vec<(String, LinkProblem)>) {
        let mut state = self.state.lock();
        self.log_new(&state.topic_problems, &problems);
        state.topic_problems = problems;
    }

    /// Reports the outcome of a read of the source's retained messages. The reader may move to another
    /// broker, so a problem ends unless it is reported again.
    pub(crate) fn set_retained_problem(&self, problem: Option<LinkProblem>) {
        let until = self.runtime.mono() + RETAINED_PROBLEM_LIFETIME;
        self.state.lock().retained_problem = problem.map(|problem| (problem, until));
    }

    /// Replaces the pushed topics whose raised limits are not copied.
    pub(crate) fn set_limit_problems(&self, problems: Vec<(String, LinkProblem)>) {
        let mut state = self.state.lock();
        self.log_new(&state.limit_problems, &problems);
        state.limit_problems = problems;
    }

    pub(crate) fn set_down_problem(&self, problem: Option<LinkProblem>) {
        let (mut state, problem) = (self.state.lock(), problem.map(|it| (DOWN.to_owned(), it)));
        self.log_new(state.down_problem.as_slice(), problem.as_slice());
        state.down_problem = problem;
    }

    /// Replaces the groups whose offsets are copied.
    pub(crate) fn set_groups(&self, groups: Vec<GroupLinkStatus>) {
        self.state.lock().groups = groups;
    }

    pub(crate) fn report(&self, broker: BrokerId) -> BrokerLinkStatus {
        let state = self.state.lock();
        let retained = state.retained_problem.clone();
        let retained = retained.filter(|(_, until)| self.runtime.mono() < *until);
        let mut topic_problems = [
            &state.topic_problems[..],
            &state.limit_problems,
            state.down_problem.as_slice(),
        ]
        .concat();
        topic_problems.extend(retained.map(|(problem, _)| (RETAINED_TOPIC.to_owned(), problem)));
        BrokerLinkStatus {
            name: self.name.clone(),
            broker,
            failure: state.failures.values().next().cloned(),
            record_count: state.record_count,
            wire_bytes: state.wire_bytes,
            looped_count: state.looped_count,
            partitions: state.partitions.clone(),
            topic_problems,
            groups: state.groups.clone(),
        }
    }

    /// Logs the first partition whose missed offsets have increased since `old`.
    fn log_missed(&self, old: &[PartitionLinkStatus], new: &[PartitionLinkStatus]) {
        if new.iter().all(|status| status.missed_count == 0) {
            return;
        }
        let old = old
            .iter()
            .map(|status| ((&status.topic, status.partition), status.missed_count));
        let old = BTreeMap::from_iter(old);
        let grown = new.iter().find(|status| {
            let before = old.get(&(&status.topic, status.partition));
            before.is_some_and(|count| *count < status.missed_count)
        });
        if let Some(status) = grown
            && self.missed_log.allows(self.runtime.mono())
        {
            warn!(
                self.runtime,
                "link {}: records of {}-{} were deleted before they were copied; it has missed {} \
                 offsets in total",
                self.name,
                status.topic,
                status.partition,
                status.missed_count
            );
        }
    }

    /// Logs the first of the problems that need an operator and are not in `old`.
    fn log_new(&self, old: &[(String, LinkProblem)], new: &[(String, LinkProblem)]) {
        let old = BTreeMap::from_iter(old.iter().map(|(place, problem)| (place, problem)));
        let mut begun = new
            .iter()
            .filter(|(place, problem)| problem.needs_operator && old.get(place) != Some(&problem));
        if let Some((place, problem)) = begun.next()
            && self.problem_log.allows(self.runtime.mono())
        {
            let message = highwater_types::escaped(&problem.message, &[]);
            warn!(self.runtime, "link {}: {place}: {message}", self.name);
        }
    }
}
