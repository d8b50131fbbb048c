//! `highwater start --nodes N`: a local cluster of several brokers in one process.
//!
//! ```text
//!  main thread: signals, stdin, banner -- commands --> one thread per broker
//!                                      <-- events ----
//! ```
//! The brokers share nothing: each has its own thread, data directory and ports, and talks to the
//! others over TCP like brokers on separate machines. Each can therefore be killed independently.

use std::fs;
use std::io::{self, IsTerminal};
use std::time::Instant;

use highwater_metadata::StaticSettings;
use tokio::sync::mpsc;

use super::banner::{self, BrokerInfo};
use super::data_dir::Directory;
use super::local_broker::{BrokerCommand, BrokerEvent, LocalBroker};
use super::ready::ReadyFile;
use super::signals::Signals;
use super::{ProcessError, keys, members, ports, start_error, stop};

/// The default parent directory of the brokers' data directories. A single-node broker has a
/// different default.
const DEFAULT_DIRECTORY: &str = "./highwater-cluster";

/// Settings that `--nodes` manages itself.
const MANAGED_SETTINGS: [&str; 4] = [
    "node.id",
    "cluster.nodes",
    "internal.listener",
    "cluster.secret.file",
];

/// Runs `count` brokers until the process receives a signal.
///
/// # Errors
/// See [`ProcessError`].
pub(super) fn run(
    count: u8,
    settings: StaticSettings,
    ephemeral: bool,
    ready: Option<ReadyFile>,
    began: Instant,
) -> Result<(), ProcessError> {
    if let Some(key) = MANAGED_SETTINGS
        .iter()
        .find(|key| settings.value(key).is_some())
    {
        return Err(ProcessError::usage(format!(
            "--nodes configures its own cluster: remove {key}, or start each node separately with \
             --node-id and --cluster."
        )));
    }
    let dir = Directory::choose(
        ephemeral,
        settings.value("data_dir").unwrap_or(DEFAULT_DIRECTORY),
    )?;
    fs::create_dir_all(dir.path()).map_err(|error| {
        ProcessError::failed(format!(
            "cannot create directory {}: {error}. Choose another one with --data-dir.",
            dir.path().display()
        ))
    })?;
    // Checked here because `ports::nodes` writes to the cluster's directory.
    crate::disk::reject_kafka_directory(dir.path())
        .map_err(|error| start_error::directory_failed(&error))?;
    for number in 1..=count {
        crate::disk::reject_older_format(&dir.path().join(format!("node-{number}")))
            .map_err(|error| start_error::directory_failed(&error))?;
    }
    let nodes = ports::nodes(dir.path(), count)?;
    let settings = members::with_replicas(settings, usize::from(count));
    // Without a secret, any process on this machine could pose as a broker and bypass the ACLs.
    let secret = crate::runtime::os_random::<32>();
    let secret = secret.map_err(|error| start_error::random_failed(&error))?;
    let local_brokers: Result<Vec<LocalBroker>, ProcessError> = (1..=count)
        .map(|number| LocalBroker::new(number, count, &settings, &dir, (&nodes, &secret)))
        .collect();
    let (tell, update) = mpsc::unbounded_channel();
    let service = LocalCluster {
        directory: &dir,
        settings,
        brokers: local_brokers?,
        event_sender: tell,
        events: update,
        ready,
        began,
    };
    super::on_core(service.run())
}

/// The local cluster: all brokers and the channels that control them.
struct LocalCluster<'a> {
    directory: &'a Directory,
    settings: StaticSettings,
    brokers: Vec<LocalBroker>,
    event_sender: mpsc::UnboundedSender<(u8, BrokerEvent)>,
    events: mpsc::UnboundedReceiver<(u8, BrokerEvent)>,
    ready: Option<ReadyFile>,
    began: Instant,
}

impl LocalCluster<'_> {
    async fn run(mut self) -> Result<(), ProcessError> {
        let mut signals = Signals::new()?;
        let brokers = tokio::select! {
            biased;
            brokers = self.start() => brokers,
            signal = signals.wait() => {
                banner::line(&format!("{signal}: exiting before the cluster was ready."));
                Ok(Vec::new())
            }
        };
        let brokers = match brokers {
            Ok(brokers) if !brokers.is_empty() => brokers,
            // Wait for all brokers to exit before a temporary directory is removed.
            ended => {
                let died = self.command_all(BrokerCommand::Crash).await;
                return ended.map(drop).and(died);
            }
        };
        if let Some(ready) = &self.ready {
            ready.write(&brokers.iter().map(|one| &one.bound).collect::<Vec<_>>())?;
        }
        super::notify::ready();
        let ready_ms = self.began.elapsed().as_millis();
        let text = banner::of_several(self.directory, &self.settings, &brokers, ready_ms);
        banner::print(&text);
        let signal = self.serve(&mut signals).await;
        let stopped = stop(self.shut_down(), signal, &mut signals).await;
        if let Some(ready) = &self.ready {
            ready.remove();
        }
        stopped
    }

    /// Starts every broker and waits until all are serving.
    async fn start(&mut self) -> Result<Vec<BrokerInfo>, ProcessError> {
        for local_broker in &mut self.brokers {
            local_broker.start(&self.event_sender)?;
        }
        let mut up: Vec<Option<BrokerInfo>> = self.brokers.iter().map(|_| None).collect();
        while up.iter().any(Option::is_none) {
            match self.events.recv().await {
                Some((number, BrokerEvent::Up(info))) => up[index_of(number)] = Some(*info),
                Some((number, BrokerEvent::Ended(ended))) => {
                    self.brokers[index_of(number)].join();
                    ended?;
                }
                Some((_, BrokerEvent::Drained)) => {}
                None => unreachable!("this struct holds a sender"),
            }
        }
        for (local_broker, info) in self.brokers.iter_mut().zip(up.iter().flatten()) {
            local_broker.keep_port(info);
        }
        Ok(up.into_iter().flatten().collect())
    }

    /// Kills and restarts brokers as requested on standard input, until a signal arrives.
    async fn serve(&mut self, signals: &mut Signals) -> &'static str {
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
                update = self.events.recv() => self.handle_event(update),
                line = next_of(&mut typed) => self.handle_input(&line),
            }
        }
    }

    fn handle_event(&mut self, update: Option<(u8, BrokerEvent)>) {
        let (number, update) = update.expect("this struct holds a sender");
        let text = match update {
            BrokerEvent::Up(_) => format!("Broker {number} restarted."),
            BrokerEvent::Drained => return,
            BrokerEvent::Ended(ended) => {
                self.brokers[index_of(number)].join();
                match ended {
                    Ok(()) => format!("Broker {number} was killed."),
                    Err(failure) => format!("Broker {number} failed to start: {failure}"),
                }
            }
        };
        banner::line(&text);
    }

    fn handle_input(&mut self, line: &str) {
        let count = self.brokers.len();
        let number: Option<usize> = line.parse().ok();
        let local_broker = number.and_then(|number| self.brokers.get_mut(number.checked_sub(1)?));
        match local_broker {
            None if line.is_empty() => {}
            None => banner::line(&format!(
                "{line:?} is not a broker id: type a number from 1 to {count}."
            )),
            Some(local_broker) if local_broker.thread.is_some() => {
                local_broker.commands.send_replace(BrokerCommand::Crash);
            }
            Some(local_broker) => {
                if let Err(failure) = local_broker.start(&self.event_sender) {
                    banner::line(&failure.to_string());
                }
            }
        }
    }

    /// Drains all brokers before it stops any, because the wills need a quorum.
    async fn shut_down(&mut self) -> Result<(), ProcessError> {
        let drained = self.command_all(BrokerCommand::Drain).await;
        drained.and(self.command_all(BrokerCommand::Stop).await)
    }

    /// Sends `order` to every running broker and waits until each has drained or exited.
    async fn command_all(&mut self, order: BrokerCommand) -> Result<(), ProcessError> {
        let mut pending = Vec::new();
        for local_broker in &self.brokers {
            local_broker.commands.send_replace(order);
            pending.push(local_broker.thread.is_some());
        }
        let mut all = Ok(());
        while pending.contains(&true) {
            let update = self.events.recv().await;
            let (number, update) = update.expect("this struct holds a sender");
            match update {
                BrokerEvent::Up(_) => continue,
                BrokerEvent::Drained => {}
                BrokerEvent::Ended(ended) => {
                    self.brokers[index_of(number)].join();
                    all = all.and(ended);
                }
            }
            pending[index_of(number)] = false;
        }
        all
    }
}

fn index_of(number: u8) -> usize {
    usize::from(number) - 1
}

async fn next_of(typed: &mut Option<mpsc::UnboundedReceiver<String>>) -> String {
    if let Some(lines) = typed
        && let Some(line) = lines.recv().await
    {
        return line;
    }
    std::future::pending().await
}
