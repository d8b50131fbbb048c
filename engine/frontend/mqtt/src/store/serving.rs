//! Orders the failure of a broker among the retained messages, without a clock.
//!
//! Each broker reads the end of `__mqtt_retained`, and then reports to all brokers that it still serves
//! its clients. Whatever is retained after its failure therefore lies at or above its last reported
//! offset, and all that lies there is at most one report older than the failure.

use std::collections::BTreeMap;
use std::time::Duration;

use highwater_broker::Broker;
use highwater_broker::access::Router;
use highwater_coordinator::sessions::RetainedEnds;
use highwater_protocol_peer::Caller;
use highwater_runtime::task::{Notify, timeout};
use highwater_runtime::{Lock, interval};
use highwater_types::{BrokerId, ClusterLevel, FenceEpoch, Offset};

use super::superseded;
use crate::context::MqttContext;
use crate::mapping::routes::Routes;
use crate::mapping::topics;
use crate::peer::ReportServing;

/// How long a broker that was fenced may take to end the connections that closed meanwhile.
const CATCH_UP: Duration = Duration::from_secs(5);

/// The shortest time between two reports, and how many new wills one waits for.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const NAMES_MAX: usize = 16;

/// What this broker knows of `__mqtt_retained` and of the brokers that serve clients.
#[derive(Default)]
pub(crate) struct ServingReports {
    state: Lock<State>,
    has_names: Notify,
}

#[derive(Default)]
struct State {
    retained_end: Offset,
    /// See [`ServingReports::report_soon`].
    names: Vec<String>,
    /// The last report of the current incarnation of each broker, and of its predecessor.
    reports: BTreeMap<BrokerId, [Option<Report>; 2]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Report {
    incarnation: u64,
    end: Offset,
    epoch: FenceEpoch,
    /// Until this monotonic time the broker catches up after a fencing, and `end` stays.
    late_until: Duration,
}

/// The state of a broker in the metadata.
#[derive(Clone, Copy)]
struct Fencing {
    is_fenced: bool,
    epoch: FenceEpoch,
}

impl Report {
    /// Whether the connections that the broker ends `now` may have closed during a fencing.
    fn is_late(&mut self, fencing: Fencing, now: Duration) -> bool {
        if fencing.is_fenced || fencing.epoch != self.epoch {
            (self.epoch, self.late_until) = (fencing.epoch, now + CATCH_UP);
        }
        now < self.late_until
    }
}

impl ServingReports {
    /// Makes the next report prompt, and lets it reflect the messages of `name` so far. Call it for a new
    /// connection with a retained will to that name, which no earlier message may supersede.
    pub(crate) fn report_soon(&self, name: &str) {
        let names = &mut self.state.lock().names;
        if names.len() < NAMES_MAX {
            names.push(name.to_owned());
        }
        self.has_names.notify_all();
    }

    /// Sends the reports of this broker until it stops.
    pub(crate) async fn run(&self, ctx: &MqttContext, router: &Router) {
        let runtime = ctx.broker.runtime();
        while !ctx.broker.is_stopping() {
            let names = std::mem::take(&mut self.state.lock().names);
            // An earlier offset is safe, and the report must not wait for an unavailable partition.
            let read = timeout(runtime, interval::TICK, read_retained_end(router, &names)).await;
            if let Some(Some(end)) = read {
                self.state.lock().retained_end = end;
            }
            self.report(ctx, router);
            runtime.sleep(PAUSE_MIN).await;
            let has_names = (self.has_names).wait_until(|| !self.state.lock().names.is_empty());
            timeout(runtime, interval::TICK, has_names).await;
        }
    }

    /// Reports to all brokers that this one serves its clients, unless it moves them.
    fn report(&self, ctx: &MqttContext, router: &Router) {
        let (broker, runtime) = (&ctx.broker, ctx.broker.runtime());
        if ctx.moves_clients()
            || ctx.is_unavailable()
            || broker.level() < ClusterLevel::FENCED_CONNECTIONS
        {
            return;
        }
        let report = ReportServing(self.state.lock().retained_end);
        let state = broker.metadata().state();
        for other in state.brokers().filter(|other| !other.fenced) {
            if other.id == broker.metadata().broker() {
                let local = router.call_local(report.clone());
                runtime.spawn("mqtt serving report", async move { drop(local.await) });
            } else {
                // The next report replaces a lost one.
                let call = router.call(other.id, report.clone(), interval::SLOW_TICK);
                runtime.spawn("mqtt serving report", async move { drop(call.await) });
            }
        }
    }

    /// Handles [`ReportServing`].
    pub(crate) fn handle_report(&self, broker: &Broker, from: Caller, end: Offset) {
        let Some(fencing) = fencing(broker, from.node, from.incarnation) else {
            return;
        };
        let mut state = self.state.lock();
        let [current, previous] = state.reports.entry(from.node).or_default();
        match current {
            Some(report) if report.incarnation == from.incarnation => {
                if !report.is_late(fencing, broker.runtime().mono()) {
                    report.end = end;
                }
            }
            _ if fencing.is_fenced => {}
            _ => {
                *previous = current.replace(Report {
                    incarnation: from.incarnation,
                    end,
                    epoch: fencing.epoch,
                    late_until: Duration::ZERO,
                });
            }
        }
    }

    /// The offsets for the wills of the connections of one incarnation of the broker `node`.
    pub(super) fn ends(&self, broker: &Broker, node: BrokerId, incarnation: u64) -> RetainedEnds {
        // A single node publishes its due wills before it accepts clients.
        if broker.is_alone() {
            return RetainedEnds::default();
        }
        let (fencing, now) = (fencing(broker, node, incarnation), broker.runtime().mono());
        let state = &mut *self.state.lock();
        let reports = state.reports.get_mut(&node).into_iter().flatten();
        let report = reports.flatten().find(|one| one.incarnation == incarnation);
        let served = report.as_ref().map(|report| report.end);
        let is_late = fencing.is_none_or(|fencing| {
            report.map_or(fencing.is_fenced, |report| report.is_late(fencing, now))
        });
        RetainedEnds {
            current: state.retained_end,
            served,
            is_late: is_late && broker.settings().mqtt.skips_superseded_wills,
        }
    }
}

/// The end of `__mqtt_retained`, once that has the messages of `names` that are committed now.
async fn read_retained_end(router: &Router, names: &[String]) -> Option<Offset> {
    let retained = topics::retained_partition(router.broker())?;
    if !names.is_empty() {
        let mut routes = Routes::new(router.broker());
        let sources = names
            .iter()
            .filter_map(|name| Some((routes.route(name).ok()?, name)));
        for (source, name) in BTreeMap::from_iter(sources) {
            superseded::await_copy(router, source, name).await?;
        }
    }
    router.committed_end(retained).await
}

/// The state of the broker `node`; `None` if `incarnation` is not the registered one.
fn fencing(broker: &Broker, node: BrokerId, incarnation: u64) -> Option<Fencing> {
    let state = broker.metadata().state();
    let known = state.broker(node)?;
    (known.incarnation == incarnation).then(|| Fencing {
        is_fenced: known.fenced,
        epoch: state.fence_epoch(node),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_late_while_it_is_fenced_and_until_it_has_caught_up() {
        let mut report = Report {
            incarnation: 1,
            end: Offset(9),
            epoch: FenceEpoch(1),
            late_until: Duration::ZERO,
        };
        let mut is_late = |is_fenced, epoch, now_s| {
            let epoch = FenceEpoch(epoch);
            report.is_late(Fencing { is_fenced, epoch }, Duration::from_secs(now_s))
        };
        assert!(!is_late(false, 1, 10));
        assert!(is_late(true, 2, 11));
        assert!(is_late(false, 2, 15));
        assert!(!is_late(false, 2, 16));
        // The whole fencing has passed between two calls.
        assert!(is_late(false, 3, 30));
    }
}
