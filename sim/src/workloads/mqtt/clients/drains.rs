//! An operator who drains and undrains brokers, and the check that their MQTT clients leave.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::stream;
use highwater_timeline::Subject;
use rand_chacha::rand_core::Rng;

use super::OBSERVE_INTERVAL;
use crate::client::configurer::Configurer;
use crate::cluster::id_of;
use crate::cluster::process::setting;
use crate::exec;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::plan::up_to;
use crate::run::{Phase, Run};
use crate::workloads::mqtt::history::{MqttHistory, Origin};
use crate::workloads::mqtt::plan::DRAIN_RATE;

pub(super) const NAME: &str = "drainer";

/// How long a healthy broker may take to act on a drain, or to close a connection.
const REACTION_TIME: Duration = Duration::from_secs(1);

/// For how long a drain waits for the publishes of one client.
const UNREAD_WAIT_MAX: Duration = Duration::from_secs(30);

/// After a burst of this many bytes, a broker waits this long for more that TCP may have held back.
const WINDOW_BYTES_MIN: usize = 16 << 10;
const HELD_BACK_WAIT: Duration = Duration::from_millis(500);

/// Drains one broker after the other until the faults end.
pub(super) async fn run(run: Rc<Run>, time_max: Duration) {
    let mut admin = Configurer::new(Rc::clone(&run), NAME);
    let rng = &mut stream(run.plan.seed, NAME);
    while run.phase.get() == Phase::Faults {
        exec::sleep(up_to(rng, time_max)).await;
        if !run.reassignments_stopped.get() {
            let node = 1 + (rng.next_u64() % u64::from(run.plan.brokers)) as u8;
            if let Err(error) = admin.set_drained(node, true).await {
                run.log_error(NAME, &error);
            }
            let (since, is_drained) = (exec::now(), drained(&run) == [node]);
            let until = since + up_to(rng, time_max);
            while exec::now() < until && !run.reassignments_stopped.get() {
                exec::sleep(OBSERVE_INTERVAL).await;
            }
            if is_drained {
                check(&run, node, since);
            }
        }
        // A request that has timed out can still take effect.
        while run.phase.get() != Phase::Done
            && let Some(node) = drained(&run).pop()
        {
            if let Err(error) = admin.set_drained(node, false).await {
                run.log_error(NAME, &error);
            }
            exec::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Records in the history which processes of a cluster are drained or stopping.
pub(crate) fn observe_drains(run: &Run) {
    if run.cluster.is_single_node() {
        return;
    }
    let mut history = run.history.borrow_mut();
    let drains = &mut history.mqtt_mut().drains;
    let now = exec::now();
    for node in run.cluster.nodes() {
        if let Some((incarnation, at)) = node.last_stop() {
            drains
                .entry((node.number(), incarnation))
                .or_default()
                .record(at..Duration::MAX);
        }
        if node
            .broker()
            .is_some_and(|it| it.metadata().state().is_drained(id_of(node.number())))
        {
            drains
                .entry((node.number(), node.disk().incarnation()))
                .or_default()
                .record(now.saturating_sub(2 * OBSERVE_INTERVAL)..now);
        }
    }
}

fn drained(run: &Run) -> Vec<u8> {
    let Some(state) = run.cluster.latest_metadata() else {
        return Vec::new();
    };
    // Only a broker itself takes requests that change its settings.
    (1..=run.plan.brokers)
        .filter(|node| !run.cluster.is_permanently_down(*node))
        .filter(|node| {
            state
                .broker_configs(id_of(*node))
                .contains_key("broker.drained")
        })
        .collect()
}

/// Checks the connections of `node`, which has been drained from `since` until now.
fn check(run: &Run, node: u8, since: Duration) {
    let history = run.history.borrow();
    let own = history
        .mqtt()
        .connections
        .iter()
        .filter(|it| it.node == node && it.accepted.is_some());
    // An abandoned connection stays open for up to one and a half times its keep alive.
    let open = own.filter(|it| history.mqtt().closed_by(it).is_none_or(|at| at > since));
    let length =
        Duration::from_millis(open.count() as u64 * 1_000 / setting(&run.plan, DRAIN_RATE));
    let limit = since + REACTION_TIME;
    let late = history
        .mqtt()
        .connections
        .iter()
        .enumerate()
        .find(|(index, it)| {
            let closed_by = || unread_until(history.mqtt(), *index, limit + length) + REACTION_TIME;
            it.node == node
                && it.accepted.is_some()
                && (it.opened > limit || it.served > closed_by())
        });
    let what = late.map(|(_, it)| {
        (
            format!(
                "broker {node}, drained at {since:.3?}, served {} from {:.3?} until {:.3?}",
                it.client_id, it.opened, it.served
            ),
            Subject::from(it),
        )
    });
    // A CONNECT waits for every broker, and a drain pauses while all other brokers are fenced.
    let faults = &history.mqtt().faults.any_broker;
    let is_disturbed = faults.may_affect(since..exec::now());
    drop(history);
    if let Some((what, subject)) = what
        && !run
            .exemptions
            .excuses(Exemption::DelayedByFault, is_disturbed)
    {
        let property = "drain: a drained broker rejects and disconnects MQTT clients";
        run.fail(Failure::safety(property, what).about(subject).since(since));
    }
}

/// Until when, from `since` on, `connection` has always had a publish that was not committed. A
/// drain waits for a client whose publishes the broker has not read (`docs/operators/operations.md`).
fn unread_until(history: &MqttHistory, connection: usize, since: Duration) -> Duration {
    let messages = history.messages.iter();
    let own = Vec::from_iter(messages.filter(|it| it.origin == Origin::Publish(connection)));
    let sent_len = |from: Duration| -> usize {
        let burst = own
            .iter()
            .filter(|it| (from..from + HELD_BACK_WAIT).contains(&it.sent));
        burst.map(|it| it.payload.len()).sum()
    };
    let may_fill_window = own.iter().any(|it| sent_len(it.sent) >= WINDOW_BYTES_MIN);
    let gap_max = if may_fill_window {
        HELD_BACK_WAIT
    } else {
        Duration::ZERO
    };
    let mut until = since;
    for message in own {
        if let Some((_, committed)) = message
            .committed
            .filter(|_| message.sent <= until + gap_max)
        {
            until = until.max(committed + OBSERVE_INTERVAL);
        }
    }
    until.min(since + UNREAD_WAIT_MAX)
}
