//! The invariants of the cluster level.
//!
//! The simulator knows the release of every incarnation, so it does not trust the registrations.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_metadata::MetadataState;
use highwater_types::ClusterLevel;

use super::LABEL_KEY;
use crate::cluster::{Node, SimBroker, id_of};
use crate::exec;
use crate::history::Failure;
use crate::plan::Plan;
use crate::plan::release::{NEW, OLD};
use crate::run::Run;

const READABLE: &str =
    "format compatibility: no registered node meets a newer format than it supports";
const GATED: &str = "rollback: nothing needs the new level until the operator finalizes it";
const UNTOUCHED: &str = "rejected node: its partition directories are unchanged";
const MONOTONIC: &str = "level monotonicity: the cluster level never falls";

/// What is known about the cluster level.
#[derive(Default)]
pub(crate) struct LevelChecker {
    /// Whether the operator has asked for the new level.
    is_requested: bool,
    /// The time and description of the first evidence that the new level is committed.
    finalized: Option<(Duration, String)>,
    /// Since when each disk, by machine and disk number, is known to record the new level.
    disks: BTreeMap<(u8, u32), Duration>,
}

impl LevelChecker {
    pub(super) fn start(&mut self, plan: &Plan) {
        if plan.initial_level() == NEW {
            self.is_requested = true;
            self.finalized = Some((
                Duration::ZERO,
                "the cluster was created at the new level".to_owned(),
            ));
        }
    }

    /// Records that a request to finalize is about to be sent.
    pub(super) fn on_request(&mut self) {
        self.is_requested = true;
    }

    /// Records `evidence` that the new level is committed.
    pub(super) fn on_finalized(&mut self, evidence: impl Fn() -> String) -> Result<(), Failure> {
        if !self.is_requested {
            return Err(Failure::safety(GATED, evidence()));
        }
        self.finalized
            .get_or_insert_with(|| (exec::now(), evidence()));
        Ok(())
    }

    /// The highest level that was known to be committed at `time`.
    pub(crate) fn level_at(&self, time: Duration) -> ClusterLevel {
        match self.finalized {
            Some((since, _)) if since <= time => NEW,
            _ => OLD,
        }
    }

    /// Checks an `observation` of the old level, which reflects all commits before `time`.
    pub(super) fn on_old_level(
        &self,
        time: Duration,
        observation: impl Fn() -> String,
    ) -> Result<(), Failure> {
        match &self.finalized {
            Some((since, evidence)) if *since <= time => Err(Failure::safety(
                MONOTONIC,
                format!("{}, but at {since:.3?} {evidence}", observation()),
            )),
            _ => Ok(()),
        }
    }

    /// Checks the newest metadata, the brokers that are up, and the processes that were rejected.
    pub(super) fn check(&mut self, run: &Run) -> Result<(), Failure> {
        let (world, state) = (
            &run.cluster,
            run.cluster.latest_metadata().unwrap_or_default(),
        );
        if state.level() < NEW
            && let Some((group, _)) = state
                .configured_groups()
                .find(|it| it.1.contains_key(LABEL_KEY))
        {
            return Err(Failure::safety(
                GATED,
                format!("group {group} has {LABEL_KEY} at level {OLD}"),
            ));
        }
        for node in world.nodes() {
            check_registration(node, &state)?;
            for incarnation in node.installation().take_rejected() {
                let event = self.check_rejection(node, incarnation, &state)?;
                run.marks.add(event);
            }
        }
        world
            .brokers()
            .try_for_each(|(node, broker)| self.check_broker(node, &broker))
    }

    fn check_broker(&mut self, node: &Node, broker: &SimBroker) -> Result<(), Failure> {
        let Some(process) = node.installation().process(node.disk().incarnation()) else {
            return Ok(());
        };
        let (number, level) = (node.number(), broker.metadata().state().level());
        let describe = || format!("broker {number} had level {level} in its metadata");
        if level == NEW {
            self.on_finalized(describe)?;
        } else {
            // A broker catches up with the quorum during startup.
            self.on_old_level(process.started_at, describe)?;
        }
        if broker.level() == NEW {
            self.disks
                .entry((number, process.disk))
                .or_insert_with(exec::now);
        } else if let Some(since) = self.disks.get(&(number, process.disk)) {
            let what = format!(
                "broker {number} writes at level {OLD}, but had level {NEW} at {since:.3?}"
            );
            return Err(Failure::safety(MONOTONIC, what));
        }
        Ok(())
    }

    /// Returns the coverage event of the rejection.
    fn check_rejection(
        &mut self,
        node: &Node,
        incarnation: u64,
        state: &MetadataState,
    ) -> Result<&'static str, Failure> {
        let process = node
            .installation()
            .process(incarnation)
            .expect("it has started");
        let (number, id) = (node.number(), id_of(node.number()));
        let what = format!(
            "broker {number} exited because it supports only level {}",
            process.level_max
        );
        // The newest metadata of the brokers that are up may lack the end of a decommissioning.
        let is_registered = state
            .broker(id)
            .is_some_and(|it| it.incarnation == incarnation)
            && !state.decommissioning().contains(&id);
        if is_registered || process.level_max == NEW {
            return Err(Failure::safety(READABLE, what));
        }
        // The Raft log of a killed sole voter may end with a level change that was neither fsynced nor
        // acknowledged. A process that exits while reading it does not commit that change.
        if process.has_written_quorum || !self.is_requested {
            self.on_finalized(|| what.clone())?;
        }
        // With the level in `highwater.meta`, not even the journal is replayed.
        let is_recorded = self
            .disks
            .get(&(number, process.disk))
            .is_some_and(|since| *since <= process.started_at);
        let event = match process.first_change {
            None => "workload.old-release-rejected-by-directory",
            Some(_) if process.has_replayed => "workload.old-release-rejected-after-replay",
            Some(_) => "workload.old-release-rejected-by-cluster",
        };
        match process
            .first_log_change
            .or(process.first_change.filter(|_| is_recorded))
        {
            Some(change) => Err(Failure::safety(
                UNTOUCHED,
                format!("{what}, after its {change}"),
            )),
            None => Ok(event),
        }
    }
}

/// Checks that the registered incarnation of `node` can read what the other brokers may now send.
fn check_registration(node: &Node, state: &MetadataState) -> Result<(), Failure> {
    let (number, level) = (node.number(), state.level());
    let process = state
        .broker(id_of(number))
        .and_then(|it| node.installation().process(it.incarnation));
    match process.map(|it| it.level_max) {
        Some(max) if max < level => {
            let what = format!(
                "the level is {level}, but the registered incarnation of broker {number} supports only {max}"
            );
            Err(Failure::safety(READABLE, what))
        }
        _ => Ok(()),
    }
}
