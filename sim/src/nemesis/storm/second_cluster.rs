//! An operator's mistake creates a second cluster beside the running one (ADR 43).
//!
//! Its brokers serve no clients, and the other checkers see only the first cluster, which must not be affected.

use std::sync::Arc;
use std::time::Duration;

use highwater_recovery::{
    RecoveryError, RestoreOptions, Survivor, check_stopped, plan_recovery, recover, restore,
};
use highwater_runtime::{DiskBackend, Lock};
use highwater_server::Server;
use highwater_sim_runtime::SimNet;
use highwater_types::BrokerId;

use super::ClusterNemesis;
use crate::cluster::{Node, Status, process};
use crate::exec;
use crate::exec::{Machine, VirtualTime};
use crate::history::Failure;
use crate::nemesis::restart;
use crate::plan::release::{NEW, OLD, TOOL_LEVELS};
use crate::plan::{Origin, Step};
use crate::trace::Trace;

const PROPERTY: &str = "second cluster: the first one keeps running, and health names the conflict";

/// The age of the copies, in which the first cluster renews its token.
const COPY_AGE: Duration = Duration::from_secs(7);

/// A process of the second cluster, with its server or the reason why it has none.
type Process = (Machine, Arc<Lock<Result<Server, String>>>);

impl ClusterNemesis {
    pub(super) async fn second_cluster(&self, step: &Step, origin: Origin, lasts: Duration) {
        self.with_all(async {
            self.inject(step, "an operator");
            let checked = match origin {
                Origin::Copy => self.run_copies(lasts).await,
                _ => self.replace_last_broker(origin, lasts).await,
            };
            if let Err(what) = checked {
                self.run.fail(Failure::safety(PROPERTY, what));
            }
        })
        .await;
    }

    async fn run_copies(&self, lasts: Duration) -> Result<(), String> {
        let net = SimNet::new(self.run.plan.seed, Arc::new(VirtualTime));
        let copies = Vec::from_iter(
            self.run
                .cluster
                .nodes()
                .iter()
                .map(|it| self.copy_of(it, &net)),
        );
        // Copies of the files are recognized at once, and snapshots of the volumes only by their age.
        let has_location = |it: &Node| it.new_process().disk().read("location").is_ok();
        if self.run.plan.seed.is_multiple_of(2) && copies.iter().all(has_location) {
            (copies.iter()).for_each(|it| it.disk().set_location(!it.disk().location()));
        } else {
            exec::sleep(COPY_AGE).await;
        }
        let processes = Vec::from_iter(copies.iter().map(|it| start(it, Origin::Copy)));
        exec::sleep(lasts).await;
        let report = processes[0].1.lock().clone().map(|it| it.health());
        processes.iter().for_each(|(machine, _)| machine.kill());
        expect_code("the copy", &report?.codes(), "object_store_conflict")
    }

    async fn replace_last_broker(&self, origin: Origin, lasts: Duration) -> Result<(), String> {
        let (last, others) = self
            .run
            .cluster
            .nodes()
            .split_last()
            .expect("a cluster has brokers");
        last.kill();
        let copy = self.copy_of(last, last.net());
        if origin == Origin::Restore {
            copy.replace_disk();
        }
        let (machine, server) = start(&copy, origin);
        exec::sleep(lasts).await;
        let readiness = server.lock().clone().map(|it| it.readiness());
        machine.kill();
        copy.kill();
        restart(&self.run, last);
        for node in others {
            let who = format!("broker {}, which is {:?},", node.number(), node.status());
            let report = node.health().filter(|_| node.status() == Status::Up);
            expect_code(
                &who,
                &report.as_ref().map(|it| it.codes()).unwrap_or_default(),
                "cluster_conflict",
            )?;
        }
        expect_code(
            "the second cluster's readiness",
            &readiness?.codes(),
            "cluster_conflict",
        )
    }

    /// A stopped machine on `net` with the number and a copy of the disk of `node`.
    fn copy_of(&self, node: &Node, net: &SimNet) -> Node {
        let copy = Node::new(
            node.number(),
            node.plan().clone(),
            net,
            node.objects(),
            Trace::new(false),
            self.run.marks.clone(),
        );
        // Incarnation ids are random in production, but here each disk counts them from 1.
        while copy.incarnation() <= node.incarnation() + 100 {
            copy.new_process();
        }
        copy.disk().kill();
        copy.disk().restore(node.disk().image());
        copy
    }
}

fn expect_code(who: &str, codes: &[&str], code: &str) -> Result<(), String> {
    codes
        .contains(&code)
        .then_some(())
        .ok_or(format!("{who} reports {codes:?} without {code}"))
}

fn start(node: &Node, origin: Origin) -> Process {
    let server = Arc::new(Lock::new(Err(
        "the second cluster is still starting".to_owned()
    )));
    let input = (node.clone(), Arc::clone(&server));
    let machine = Machine::start("second-cluster", move || {
        let (node, server) = input.clone();
        async move {
            let started = prepare_and_start(&node, origin).await;
            *server.lock() = started.map_err(|error| error.to_string());
            std::future::pending::<()>().await;
        }
    });
    (machine, server)
}

async fn prepare_and_start(
    node: &Node,
    origin: Origin,
) -> Result<Server, Box<dyn std::error::Error>> {
    let runtime = node.new_process();
    match origin {
        Origin::Copy => {}
        Origin::Recovery => {
            let local = vec![Survivor::open(runtime.clone(), TOOL_LEVELS).await?];
            let plan = plan_recovery(&local, Vec::new())?;
            let checked = check_stopped(&runtime, &plan, &[]).await;
            if !matches!(checked, Err(RecoveryError::NodeRunning(..))) {
                return Err(format!("the check for running nodes returned {checked:?}").into());
            }
            // As if the others had been unreachable during that check.
            recover(local, &plan).await?;
        }
        Origin::Restore => {
            let options = RestoreOptions {
                node_id: BrokerId(node.number().into()),
                is_drill: true,
                ..node.plan().restore_options()
            };
            restore(&runtime, &options, &|_, _| true).await?;
        }
    }
    let release = if node.plan().upgrades() { NEW } else { OLD };
    let config = process::config(node, release);
    Ok(Server::start(node.new_process(), config).await?.0)
}
