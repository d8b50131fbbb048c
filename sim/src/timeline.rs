//! Records a run for `highwater-timeline`, which draws it and selects the events of a report.

mod command;
mod faults;

use std::rc::Rc;
use std::time::Duration;

use highwater_timeline::{EventKind, Recorder, Recording, Timeline, Violation};

pub(crate) use command::TimelineArgs;
pub(crate) use faults::{add_cluster_fault, add_machine_fault};

use crate::exec;
use crate::mutant::Mutant;
use crate::nemesis::HEALING;
use crate::node::Node;
use crate::plan::Plan;
use crate::report::plain;
use crate::run::{Outcome, run_traced};
use crate::trace::{Event, Trace, VIOLATION};
use crate::workload::{Phase, Workload};
use crate::world::{CLIENTS, SimCluster};

/// Runs `plan` with `mutant` and returns its outcome and its timeline. A run that panics has a
/// timeline up to the panic.
pub fn record(plan: Plan, mutant: Option<Mutant>) -> (Outcome, Timeline) {
    let recorder = Recorder::new(plan.brokers);
    let trace = Trace::new(false).with_recorder(recorder.clone());
    let outcome = run_traced(plan, mutant, &trace);
    let violation = outcome.failure.clone().map(|failure| Violation {
        property: failure.property,
        detail: plain(&failure.detail),
        subject: *failure.subject,
        since: failure.since,
    });
    let (title, command) = (
        format!("Seed {}", outcome.seed),
        format!("./simulate replay --seed {}", outcome.seed),
    );
    let timeline = recorder.lock().timeline(title, command, violation);
    (outcome, timeline)
}

/// Samples the cluster after every step of the executor, when no lock is held. Call it before any
/// task is spawned. It must not fill a cache that the run reads, as `latest_metadata` would.
pub(crate) fn sample_each_step(recorder: Recorder, workload: &Rc<Workload>) {
    let workload = Rc::downgrade(workload);
    exec::after_each_step(move || {
        let Some(workload) = workload.upgrade() else {
            return;
        };
        let (mut recording, cluster, now) = (recorder.lock(), &workload.cluster, exec::now());
        // The final shutdown of all brokers is not part of the run.
        if workload.phase.get() == Phase::Done {
            return recording.finish();
        }
        for node in cluster.nodes() {
            recording.set_process(now, node.number(), node.status());
        }
        recording.set_blocked(now, blocked_links(cluster));
        let brokers = cluster
            .brokers()
            .map(|(node, broker)| (node.number(), broker));
        recording.sample(now, cluster.controller(), brokers);
    });
}

/// Adds an event of the trace.
pub(crate) fn add_event(recording: &mut Recording, at: Duration, event: &Event) {
    match event {
        Event::Fault(what) if what.starts_with(VIOLATION) => recording.set_violated(at),
        Event::Fault(what) if &**what == HEALING => recording.set_healed(at),
        Event::Fault(_) | Event::Disk { ok: true, .. } | Event::Mark { .. } => {}
        Event::Disk { node, op, path, .. } => {
            let text = format!("Disk of broker {node}: {op} of {path} fails");
            recording.add_line(at, EventKind::Log, Some(*node), text);
        }
        Event::Broker { what, .. } if what.starts_with("DEBUG") => {}
        Event::Broker { node, what } => recording.add_log(at, *node, &plain(what)),
        Event::Client { client, what } if &**client == "network" => {
            recording.add_line(at, EventKind::Fault, None, format!("Network: {what}"));
        }
        Event::Client { client, what } => recording.add_line(
            at,
            EventKind::Trace,
            None,
            format!("{client}: {}", plain(what)),
        ),
    }
}

fn blocked_links(cluster: &SimCluster) -> Vec<(u8, u8)> {
    let net = cluster.net();
    if !net.has_blocked_links() {
        return Vec::new();
    }
    let machines = || cluster.nodes().iter().map(Node::number).chain([CLIENTS]);
    let links = machines().flat_map(|from| machines().map(move |to| (from, to)));
    links
        .filter(|(from, to)| net.is_blocked(*from, *to))
        .collect()
}
