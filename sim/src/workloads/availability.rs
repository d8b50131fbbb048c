//! One fault that does not end, during which writes must resume on every broker that reports ready.
//!
//! The other checks of liveness begin when the faults have ended, and so cannot see an outage that lasts
//! exactly as long as its cause.

mod probe;

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance, stream};
use serde::{Deserialize, Serialize};

use super::log::LogPlan;
use crate::client::admin;
use crate::client::configurer::Configurer;
use crate::client::direct::record;
use crate::client::producer::{Acks, ProduceOptions};
use crate::client::records::{ProducerSequence, encode_batch};
use crate::client::route::Router;
use crate::cluster::{Node, Scope, id_of};
use crate::history::{EPOCH_MS, Failure};
use crate::keys::{Fields, Table};
use crate::plan::{Plan, Profile, Setup, WorkloadPlan, one_of, pick_ms};
use crate::run::{Phase, Run, Workload};
use crate::{exec, nemesis};

const NAME: &str = "availability";
const TOPIC: &str = "available";
const PARTITION_COUNT: i32 = 6;

/// The topic whose leader is drained. [`TOPIC`] does not do: its mapping rule creates it as soon as there
/// is a controller, which then leads all its partitions.
const TRANSFERRED_TOPIC: &str = "transferred";

/// The time after which writes must have resumed. A dead connection takes up to 13 s to replace.
const RESUME_TIME: Duration = Duration::from_secs(20);

/// By how much it takes longer if the controller role has to move first.
const CONTROLLER_TRANSFER_TIME: Duration = Duration::from_secs(5);

/// A leader transfer waits for 5 s at most.
const CHANGE_TIME_MAX: Duration = Duration::from_secs(2);

/// The length of the run that the fault and its checks need.
const SAFETY: Duration = Duration::from_secs(40);

const WRITES: &str = "availability: writes resume on every ready broker while a fault lasts";
const CHANGES: &str = "availability: a leader transfer does not delay other metadata changes";

/// The fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
enum LastingFault {
    /// The link between two brokers fails, neither of which is the controller.
    Link,
    /// The link between a broker and the controller fails.
    ControllerLink,
    /// A broker restarts, and each of its DNS lookups takes longer than any timeout of a connection.
    Lookups,
    /// A broker is drained while one of its followers cannot fetch an acks=1 record.
    Transfer,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct AvailabilityPlan {
    during: LastingFault,
}

impl WorkloadPlan for AvailabilityPlan {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        use LastingFault::{ControllerLink, Link, Lookups, Transfer};
        if Profile::of(plan.seed) != Profile::Availability {
            return None;
        }
        let during = one_of(rng, &[Link, Link, ControllerLink, Lookups, Transfer]);
        plan.steps.clear();
        (plan.safety, plan.slow_net_permille) = (SAFETY, 0);
        if during == Transfer {
            plan.timeouts.lag_max = Duration::from_secs(10);
        }
        if let Some(mut log) = plan.workloads.take::<LogPlan>() {
            log.optional.0.clear();
            log.producers.iter_mut().for_each(|it| it.pause_max *= 3);
            plan.workloads.insert(log);
        }
        Some(Self { during })
    }

    fn parse(file: &Fields<'_>, plan: &mut Plan) -> Result<Option<Self>, String> {
        let found = file.clients::<Self>(NAME)?.pop();
        if found.is_some() && (plan.brokers < 3 || !plan.steps.is_empty() || plan.safety < SAFETY) {
            return Err(format!(
                "{NAME} needs three brokers, no other fault, and a safety of {SAFETY:?}"
            ));
        }
        Ok(found)
    }

    fn write(&self) -> Vec<Table> {
        vec![Table::client(NAME).with(self)]
    }

    /// The mapping rule may create the topic first.
    fn broker_settings(&self, _: &Plan) -> Vec<(&'static str, String)> {
        vec![("mqtt.num.partitions", PARTITION_COUNT.to_string())]
    }

    fn configure(&self, _: &Plan, setup: &mut Setup) {
        setup.hubs = setup.hubs.max(1);
        setup
            .mapping_rules
            .push(format!("{}/# -> {TOPIC}", probe::PREFIX));
        setup.add_topic(TOPIC, PARTITION_COUNT, Vec::new());
        if self.during == LastingFault::Transfer {
            setup.add_topic(TRANSFERRED_TOPIC, PARTITION_COUNT, Vec::new());
        }
    }
}

impl Workload for AvailabilityPlan {
    fn start(&self, run: &Rc<Run>) {
        let (own, fault) = (Rc::clone(run), self.during);
        run.spawn(NAME.to_owned(), async move {
            if let Err(failure) = inject_and_check(&own, fault).await {
                own.fail(failure);
            }
        });
    }
}

async fn inject_and_check(run: &Rc<Run>, fault: LastingFault) -> Result<(), Failure> {
    let rng = &mut stream(run.plan.seed, NAME);
    let unready = || run.cluster.nodes().iter().find(|node| !node.is_ready());
    exec::wait(Duration::from_secs(2), unready).await;
    // In some runs the connections between the brokers exist before the fault.
    if chance(rng, 500) {
        check_writes(run, 0).await?;
    }
    exec::sleep(pick_ms(rng, 1_000, 3_000)).await;
    let Some(controller) = run.cluster.controller() else {
        return Ok(());
    };
    let mut others = Vec::from_iter(run.cluster.nodes().iter().map(Node::number));
    others.retain(|node| *node != controller);
    let one = one_of(rng, &others);
    others.retain(|node| *node != one);
    let other = one_of(rng, &others);
    let during = async {
        match fault {
            LastingFault::Link => without_link(run, (one, other), check_later(run, 0)).await,
            LastingFault::ControllerLink => {
                let transferred = async {
                    exec::sleep(CONTROLLER_TRANSFER_TIME).await;
                    check_later(run, 0).await
                };
                without_link(run, (one, controller), transferred).await
            }
            LastingFault::Lookups => {
                let node = run.cluster.node(one_of(rng, &[one, controller]));
                restart_with_slow_lookups(run, node, pick_ms(rng, 3_100, 6_000)).await
            }
            LastingFault::Transfer => hold_transfer(run, controller).await,
        }
    };
    run.faults.count_injected();
    run.faults.during(Scope::Cluster, during).await
}

async fn without_link<T>(run: &Run, (from, to): (u8, u8), during: impl Future<Output = T>) -> T {
    run.log(
        NAME,
        format!("blocking the link from broker {from} to {to}"),
    );
    run.cluster.net().block(from, to);
    let result = during.await;
    run.cluster.net().unblock(from, to);
    result
}

async fn restart_with_slow_lookups(run: &Run, node: &Node, time: Duration) -> Result<(), Failure> {
    run.log(
        NAME,
        format!("DNS lookups of broker {} take {time:?}", node.number()),
    );
    node.net().set_lookup_time(time);
    if run.cluster.claim(node.number()) {
        nemesis::stop(node).await;
        nemesis::restart(run, node);
        run.cluster.release(node.number());
    }
    let checked = check_later(run, 0).await;
    node.net().set_lookup_time(Duration::ZERO);
    checked
}

/// Drains a leader whose follower lacks a record, and changes a topic while the drain waits.
async fn hold_transfer(run: &Rc<Run>, controller: u8) -> Result<(), Failure> {
    let found = (0..PARTITION_COUNT).find_map(|index| {
        let state = run.cluster.partition(TRANSFERRED_TOPIC, index)?;
        let leader = Some(state.leader?.0 as u8).filter(|it| *it != controller)?;
        let mut in_sync = state.in_sync.iter().map(|id| id.0 as u8);
        Some((
            index,
            leader,
            in_sync.find(|it| ![leader, controller].contains(it))?,
        ))
    });
    let Some((index, leader, follower)) = found else {
        return Ok(());
    };
    let change = async {
        append_with_acks_1(run, leader, index).await;
        let own = Rc::clone(run);
        exec::spawn(async move {
            // Its response arrives after the client's timeout.
            let _ = Configurer::new(own, "drainer")
                .set_drained(leader, true)
                .await;
        });
        exec::sleep(Duration::from_millis(500)).await;
        let began = exec::now();
        let setting = ("max.message.bytes", Some("999999".to_owned()));
        let mut admin = Configurer::new(Rc::clone(run), NAME);
        let changed = admin
            .alter(
                (admin::TOPIC, TRANSFERRED_TOPIC),
                setting,
                "workload.topic-altered",
            )
            .await;
        let took = exec::now() - began;
        if changed.is_err() || took > CHANGE_TIME_MAX {
            let what =
                format!("a change of a topic took {took:?} during the drain of broker {leader}");
            return Err(Failure::liveness(CHANGES, what));
        }
        if run.cluster.leads(leader, TRANSFERRED_TOPIC, index) {
            run.marks.add("workload.change-overtook-transfer");
        }
        check_later(run, 1).await
    };
    let checked = without_link(run, (leader, follower), change).await;
    let mut admin = Configurer::new(Rc::clone(run), NAME);
    while run
        .cluster
        .latest_metadata()
        .is_none_or(|it| it.is_drained(id_of(leader)))
    {
        let _ = admin.set_drained(leader, false).await;
        exec::sleep(Duration::from_millis(200)).await;
    }
    checked
}

async fn append_with_acks_1(run: &Rc<Run>, leader: u8, index: i32) {
    let options = ProduceOptions {
        acks: Acks::Leader,
        ..ProduceOptions::default()
    };
    let records = [record(probe::PREFIX, Some("late"), EPOCH_MS)];
    let batch = encode_batch(
        records.into_iter(),
        ProducerSequence::NONE,
        false,
        options.codec,
    );
    let request = options.request([(TRANSFERRED_TOPIC.to_owned(), index, batch)]);
    if let Err(error) = Router::new(run, NAME)
        .call(leader, options.version, &request)
        .await
    {
        run.log_error(NAME, &error);
    }
}

async fn check_later(run: &Run, unready_max: usize) -> Result<(), Failure> {
    exec::sleep(RESUME_TIME).await;
    check_writes(run, unready_max).await?;
    // The end of the faults also ends this one.
    if run.phase.get() == Phase::Faults {
        run.marks.add("workload.writes-resumed");
    }
    Ok(())
}

/// Checks that at most `unready_max` brokers fail `/ready`, and that the others serve MQTT clients.
async fn check_writes(run: &Run, unready_max: usize) -> Result<(), Failure> {
    let (ready, unready): (Vec<_>, Vec<_>) =
        run.cluster.nodes().iter().partition(|it| it.is_ready());
    if unready.len() > unready_max {
        let numbers = Vec::from_iter(unready.iter().map(|it| it.number()));
        return Err(Failure::liveness(
            WRITES,
            format!("brokers {numbers:?} are not ready"),
        ));
    }
    for node in ready.into_iter().map(Node::number) {
        if let Err(step) = probe::publish_and_receive(run, node).await {
            let what = format!("broker {node} is ready, but an MQTT client {step}");
            return Err(Failure::liveness(WRITES, what));
        }
    }
    Ok(())
}
