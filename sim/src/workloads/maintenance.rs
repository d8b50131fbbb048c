//! Planned operations without a fault cost a client nothing: no will, no gap and no repeat beyond its QoS.
//!
//! The other workloads supply the clients, most operators, and the checks of gaps and repeats. This one
//! restarts the brokers, and refuses those checks every exemption that needs a fault.

use std::rc::Rc;
use std::time::Duration;

use highwater_sim_runtime::{SimRng, chance};

use super::mqtt::MqttPlan;
use super::mqtt::history::{DRIFT_MAX, End, MqttHistory};
use super::mqtt::plan::WILL_GRACE;
use crate::history::Failure;
use crate::keys::{Fields, Table};
use crate::plan::{
    Action, Fault, Plan, Profile, Restart, Setup, Target, WorkloadPlan, pick, pick_ms,
};
use crate::run::{CheckInput, Judged, Run, Workload};

const KIND: &str = "maintenance";
const PROPERTY: &str = "planned operations: without a fault, a client has no will, gap or repeat";

#[derive(Clone, Debug)]
pub(super) struct Maintenance;

impl WorkloadPlan for Maintenance {
    fn draw(plan: &mut Plan, rng: &mut SimRng) -> Option<Self> {
        if Profile::of(plan.seed) != Profile::Maintenance {
            return None;
        }
        plan.steps.clear();
        plan.slow_net_permille = 0;
        if let Some(remote) = &mut plan.remote {
            remote.fail_permille = 0;
            remote.corrupt_permille = 0;
            remote.outage = None;
        }
        if plan.upgrades() || plan.mqtt_topic.is_none() || chance(rng, 600) {
            add_rolling_restart(plan, rng);
        }
        if let Some(mut mqtt) = plan.workloads.take::<MqttPlan>() {
            if plan.steps.is_empty() || chance(rng, 300) {
                mqtt.drain_time_max = Some(pick_ms(rng, 2_000, 5_000));
            }
            for client in &mut mqtt.clients {
                client.has_will = true;
            }
            plan.settings
                .insert(WILL_GRACE, pick(rng, 3, 5).to_string());
            plan.workloads.insert(mqtt);
        }
        Some(Self)
    }

    fn parse(file: &Fields<'_>, plan: &mut Plan) -> Result<Option<Self>, String> {
        let is_present = file.has_client(KIND)?;
        if is_present && !has_only_planned_steps(plan) {
            return Err(
                "maintenance needs three brokers, and allows only clean restarts and finalize"
                    .to_owned(),
            );
        }
        Ok(is_present.then_some(Self))
    }

    fn write(&self) -> Vec<Table> {
        vec![Table::client(KIND)]
    }

    fn configure(&self, plan: &Plan, setup: &mut Setup) {
        setup.is_maintenance = has_only_planned_steps(plan);
    }
}

impl Workload for Maintenance {
    fn start(&self, run: &Rc<Run>) {
        if run.setup.is_maintenance {
            run.exemptions.refuse_faults();
        }
    }

    fn check(&self, run: &Run, input: &CheckInput<'_>) -> Result<Judged, Failure> {
        if !run.setup.is_maintenance {
            return Ok(Judged::default());
        }
        if let Some(exemption) = run.exemptions.refused() {
            let what = format!("a checker needed the exemption {}", exemption.name());
            return Err(Failure::safety(PROPERTY, what));
        }
        if let Some(partition) = run
            .plan
            .partitions()
            .find(|it| !input.history.losses.of(*it).is_empty())
        {
            let what = format!("{partition} may have lost committed records");
            return Err(Failure::safety(PROPERTY, what).about(partition));
        }
        check_wills(run, input.history.of()).map(|()| Judged::default())
    }
}

/// Restarts or upgrades each broker. The nemesis waits for a healthy cluster before each step.
fn add_rolling_restart(plan: &mut Plan, rng: &mut SimRng) {
    let at = pick_ms(rng, 1_000, 3_000);
    plan.safety = plan
        .safety
        .max(at + Duration::from_secs(2) * u32::from(plan.brokers));
    let first = pick(rng, 1, plan.brokers.into()) as u8;
    for nth in 0..plan.brokers {
        let target = Target::Node((first + nth) % plan.brokers + 1);
        let down = pick_ms(rng, 10, 1_500);
        let fault = if plan.upgrades() {
            Fault::Upgrade(Restart {
                down,
                kill: false,
                tear: None,
                wipe: false,
            })
        } else {
            Fault::Stop { down }
        };
        plan.add_step(at, Action::Machine { target, fault });
    }
    if plan.upgrades() {
        let target = Target::Node(first);
        let fault = Fault::Finalize {
            lasts: Duration::from_secs(2),
        };
        plan.add_step(at, Action::Machine { target, fault });
    }
}

fn has_only_planned_steps(plan: &Plan) -> bool {
    let is_planned = |fault: &Fault| match fault {
        Fault::Upgrade(restart) | Fault::RollBack(restart) => {
            matches!(restart.fault(), Fault::Stop { .. })
        }
        fault => matches!(fault, Fault::Stop { .. } | Fault::Finalize { .. }),
    };
    let mut actions = plan.steps.iter().map(|it| &it.action);
    plan.brokers > 2
        && !plan.minority_fails
        && actions.all(|it| matches!(it, Action::Machine { fault, .. } if is_planned(fault)))
}

/// A client that a broker has disconnected, and that is back within the grace period, has no will published.
fn check_wills(run: &Run, mqtt: &MqttHistory) -> Result<(), Failure> {
    let clients = run.plan.get::<MqttPlan>().map_or(&[][..], |it| &it.clients);
    for (index, connection) in mqtt.connections.iter().enumerate() {
        let (Some(will), Some(_), Some((End::Broker(_), ended))) =
            (connection.will, connection.accepted, connection.end)
        else {
            continue;
        };
        let id = &connection.client_id;
        // A takeover by another client publishes the will.
        let is_contested = clients.iter().filter(|it| it.client_id == *id).count() > 1;
        let later = mqtt.connections[index + 1..]
            .iter()
            .filter(|it| it.client_id == *id);
        let is_back = later
            .filter_map(|it| it.accepted)
            .any(|at| at + DRIFT_MAX < connection.last_served() + mqtt.will_grace);
        // So does the end of a session that has exceeded `mqtt.max.unread.bytes`.
        let is_ended = mqtt.ended_by_limit.get(id).is_some_and(|at| *at <= ended);
        if is_contested || is_ended || !is_back {
            continue;
        }
        let will = &mqtt.messages[will];
        if will.committed.is_some() {
            let what = format!(
                "broker {} disconnected {id} at {ended:.3?}, which reconnected in time, but {will} was published",
                connection.node
            );
            return Err(Failure::safety(PROPERTY, what)
                .about(will)
                .about(connection)
                .since(ended));
        }
        run.marks.add("workload.moved-without-will");
    }
    Ok(())
}
