//! Tells the leaders what the retention budget of this follower requires.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use highwater_protocol_peer::{ReplicaBudget, ReportBudget};
use highwater_types::BrokerId;

use crate::base::context::BrokerContext;

/// An unchanged report is repeated this often.
const REPEAT_INTERVAL: Duration = Duration::from_secs(2);
/// A leader drops a report of this age.
pub(super) const REPORT_LIFETIME: Duration = Duration::from_secs(6);

/// Sends at most one report to each leader at a time.
#[derive(Default)]
pub(super) struct BudgetReporter {
    sent: BTreeMap<BrokerId, (Vec<ReplicaBudget>, Duration)>,
    in_flight: Rc<RefCell<BTreeSet<BrokerId>>>,
}

impl BudgetReporter {
    /// Reports `followed` to the leaders for which something has changed.
    pub(super) fn send(&mut self, ctx: &Arc<BrokerContext>, followed: Vec<ReplicaBudget>) {
        let Some(peers) = &ctx.routed_peers else {
            return;
        };
        let (state, now) = (ctx.metadata.state(), ctx.runtime.mono());
        let mut by_leader = BTreeMap::<BrokerId, Vec<ReplicaBudget>>::new();
        for replica in followed {
            let leader = state
                .partition_by_id(replica.partition)
                .and_then(|partition| partition.leader);
            if let Some(leader) = leader.filter(|leader| *leader != ctx.metadata.broker()) {
                by_leader.entry(leader).or_default().push(replica);
            }
        }
        self.sent.retain(|_, (_, at)| now < *at + REPEAT_INTERVAL);
        for (leader, report) in by_leader {
            let is_known = self.sent.get(&leader).is_some_and(|sent| sent.0 == report);
            if is_known || !self.in_flight.borrow_mut().insert(leader) {
                continue;
            }
            let response = peers.call(leader, ReportBudget(report.clone()), REPEAT_INTERVAL);
            self.sent.insert(leader, (report, now));
            let (own, in_flight) = (Arc::clone(ctx), Rc::clone(&self.in_flight));
            ctx.runtime.spawn("report-budget", async move {
                // A lost report is repeated like any other.
                let _ = response.await;
                in_flight.borrow_mut().remove(&leader);
                own.budget.wake();
            });
        }
    }
}
