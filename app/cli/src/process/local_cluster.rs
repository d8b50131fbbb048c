//! `highwater start --nodes N`: runs a local cluster, and kills and restarts its brokers as
//! requested on standard input.

use std::io::{self, IsTerminal};

use highwater_node::{LocalCluster, LocalClusterEvent};
use tokio::sync::mpsc;

use super::signals::{self, Signals};
use super::{Process, banner, keys, notify};
use crate::command::failure::Failure;

/// Runs `cluster` until the process receives a signal.
pub(super) async fn run(process: &Process, cluster: &mut LocalCluster) -> Result<(), Failure> {
    signals::reload_on_sighup(process.reload.clone())?;
    let mut signals = Signals::new()?;
    let brokers = tokio::select! {
        biased;
        brokers = cluster.start() => brokers,
        signal = signals.wait() => {
            banner::line(&format!("{signal}: exiting before the cluster was ready."));
            Ok(Vec::new())
        }
    };
    let brokers = match brokers {
        Ok(brokers) if !brokers.is_empty() => brokers,
        // Wait for all brokers to exit before a temporary directory is removed.
        ended => {
            let killed = cluster.kill_all().await;
            return Ok(ended.and(killed)?);
        }
    };
    if let Some(ready) = &process.ready {
        ready.write(&brokers.iter().map(|one| &one.bound).collect::<Vec<_>>())?;
    }
    notify::ready();
    let ready_ms = process.began.elapsed().as_millis();
    let text = banner::of_several(cluster.directory(), cluster.settings(), &brokers, ready_ms);
    banner::print(&text);
    let signal = serve(cluster, brokers.len(), &mut signals).await;
    process.stop(cluster.stop(), signal, &mut signals).await
}

/// Handles standard input until a signal arrives.
async fn serve(cluster: &mut LocalCluster, count: usize, signals: &mut Signals) -> &'static str {
    let mut typed = keys::stdin_lines();
    if io::stdin().is_terminal() {
        banner::line(
            "Type 2 and Enter to kill broker 2 (simulating a crash); repeat to restart it.",
        );
    }
    loop {
        tokio::select! {
            biased;
            signal = signals.wait() => return signal,
            (id, event) = cluster.next_event() => banner::line(&event_text(id, &event)),
            line = next_of(&mut typed) => handle_input(cluster, count, &line),
        }
    }
}

fn event_text(id: u8, event: &LocalClusterEvent) -> String {
    match event {
        LocalClusterEvent::Restarted => format!("Broker {id} restarted."),
        LocalClusterEvent::Killed => format!("Broker {id} was killed."),
        LocalClusterEvent::Failed(error) => format!("Broker {id} failed to start: {error}"),
    }
}

fn handle_input(cluster: &mut LocalCluster, count: usize, line: &str) {
    let id = line.parse().ok();
    match id.and_then(|id| Some((id, cluster.is_running(id)?))) {
        None if line.is_empty() => {}
        None => banner::line(&format!(
            "{line:?} is not a broker id: type a number from 1 to {count}."
        )),
        Some((id, true)) => cluster.kill(id),
        Some((id, false)) => {
            if let Err(error) = cluster.restart(id) {
                banner::line(&error.to_string());
            }
        }
    }
}

async fn next_of(typed: &mut Option<mpsc::UnboundedReceiver<String>>) -> String {
    if let Some(lines) = typed
        && let Some(line) = lines.recv().await
    {
        return line;
    }
    std::future::pending().await
}
