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
use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use highwater_metadata::StaticSettings;
use highwater_metadata::settings::{Address, Layers, Protocol};
use highwater_types::BrokerId;
use tokio::sync::{mpsc, watch};

use super::banner::{self, BrokerInfo};
use super::data_dir::Directory;
use super::members::{self, Members};
use super::node::{Node, NodeConfig};
use super::ready::ReadyFile;
use super::signals::Signals;
use super::{ProcessError, TAIL_BYTES, keys, listeners, ports, start_error, stop};
use crate::disk::RealDisk;
use crate::runtime::{self, RealRuntime};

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

/// The setting that holds the listen addresses of each protocol.
const LISTENER_SETTINGS: [(Protocol, &str); 2] = [
    (Protocol::Kafka, "listeners"),
    (Protocol::Mqtt, "mqtt.listeners"),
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
    for number in 1..=count {
        crate::disk::reject_older_format(&dir.path().join(format!("node-{number}")))
            .map_err(|error| start_error::directory_failed(&error))?;
    }
    let nodes = ports::nodes(dir.path(), count)?;
    let settings = members::with_replicas(settings, usize::from(count));
    let local_brokers: Result<Vec<LocalBroker>, ProcessError> = (1..=count)
        .map(|number| LocalBroker::new(number, count, &settings, &dir, &nodes))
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

/// A command for a broker's thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BrokerCommand {
    Serve,
    /// Shut down cleanly.
    Stop,
    /// Exit without a clean shutdown, as in a crash.
    Crash,
}

/// An event from a broker's thread.
enum BrokerEvent {
    /// The broker is serving clients.
    Up(Box<BrokerInfo>),
    /// The broker has exited and its data directory is unlocked.
    Ended(Result<(), ProcessError>),
}

/// One broker of the local cluster, running or stopped.
struct LocalBroker {
    number: u8,
    plan: NodeConfig,
    directory: PathBuf,
    commands: watch::Sender<BrokerCommand>,
    /// `None` while the broker is stopped.
    thread: Option<JoinHandle<()>>,
}

impl LocalBroker {
    fn new(
        number: u8,
        count: u8,
        settings: &StaticSettings,
        dir: &Directory,
        nodes: &str,
    ) -> Result<Self, ProcessError> {
        let dir = dir.path().join(format!("node-{number}"));
        let known = Layers::of_statics(settings).broker_settings();
        let mut own = vec![
            ("node.id", number.to_string()),
            ("cluster.nodes", nodes.to_owned()),
            ("data_dir", dir.display().to_string()),
        ];
        for (protocol, key) in LISTENER_SETTINGS {
            let listeners = known.listeners.iter().filter(|it| it.protocol == protocol);
            let addresses: Vec<Address> = listeners.map(|it| it.address.clone()).collect();
            if !addresses.is_empty() {
                own.push((key, nth(&addresses, number)?));
            }
        }
        let default_mqtt = listeners::default_mqtt(settings, number - 1);
        if !known.advertised_listeners.is_empty() {
            let reported = nth(&known.advertised_listeners, number)?;
            own.push(("advertised.listeners", reported));
        }
        let own = own.iter().map(|(key, value)| (*key, value.as_str()));
        let settings = settings.clone().overridden_by(own);
        let settings = settings.expect("each setting was validated or is generated here");
        let members = Members::of(&settings)?;
        let cluster = members.as_ref().map(Members::config).transpose()?;
        Ok(Self {
            number,
            directory: dir,
            plan: NodeConfig {
                settings,
                default_mqtt,
                cluster,
                cores: 1,
                broker_count: count,
                tail_bytes: TAIL_BYTES / usize::from(count),
            },
            commands: watch::channel(BrokerCommand::Serve).0,
            thread: None,
        })
    }

    /// Starts the broker on its own thread.
    fn start(
        &mut self,
        tell: &mpsc::UnboundedSender<(u8, BrokerEvent)>,
    ) -> Result<(), ProcessError> {
        let (number, plan, dir) = (self.number, self.plan.clone(), self.directory.clone());
        let (orders, received) = watch::channel(BrokerCommand::Serve);
        self.commands = orders;
        let tell = tell.clone();
        let life = move || {
            let up = |info| drop(tell.send((number, BrokerEvent::Up(Box::new(info)))));
            let ended = run_broker(number, &plan, &dir, received, up);
            // The receiver lives as long as the process.
            let _ = tell.send((number, BrokerEvent::Ended(ended)));
        };
        let name = format!("highwater-broker-{number}");
        let started = thread::Builder::new().name(name).spawn(life);
        self.thread = Some(started.map_err(|error| start_error::spawn_failed(&error))?);
        Ok(())
    }

    /// Pins the ports that the OS assigned, so that clients find the broker again after a restart.
    fn keep_port(&mut self, info: &BrokerInfo) {
        let bound = [&info.bound.kafka, &info.bound.mqtt];
        for ((_, key), bound) in LISTENER_SETTINGS.into_iter().zip(bound) {
            let Some(bound) = bound
                .first()
                .filter(|_| self.plan.settings.value(key).is_some())
            else {
                continue;
            };
            let bound = bound.to_string();
            let settings = self.plan.settings.clone();
            let settings = settings.overridden_by([(key, bound.as_str())]);
            self.plan.settings = settings.expect("the address was bound");
        }
    }

    /// Joins the thread of a broker that has exited.
    fn join(&mut self) {
        if let Some(thread) = self.thread.take() {
            // A panic on that thread would have aborted the process.
            let _ = thread.join();
        }
    }
}

/// The address of broker `number`: the first broker's address, from `addresses`, with the port
/// increased by `number - 1`.
fn nth(addresses: &[Address], number: u8) -> Result<String, ProcessError> {
    let [address] = addresses else {
        return Err(ProcessError::usage(
            "--nodes takes exactly one address per protocol: the first broker's. The other brokers use \
             the following ports.",
        ));
    };
    let port = match address.port {
        0 => Some(0),
        port => port.checked_add(u16::from(number) - 1),
    };
    let port = port.ok_or_else(|| {
        ProcessError::usage(format!(
            "the port of broker {number} is out of range when starting at {}: choose a lower port \
             with --kafka or --mqtt.",
            address.port
        ))
    })?;
    let host = address.host.clone();
    Ok(Address { host, port }.addr())
}

/// Runs one broker on the current thread until it exits.
fn run_broker(
    number: u8,
    plan: &NodeConfig,
    dir: &Path,
    received: watch::Receiver<BrokerCommand>,
    up: impl FnOnce(BrokerInfo),
) -> Result<(), ProcessError> {
    let disk = RealDisk::open(dir).map_err(|error| start_error::directory_failed(&error))?;
    let runtime = RealRuntime::for_node(disk, Some(BrokerId(number.into())), plan.broker_count);
    let runtime = runtime.map_err(|error| start_error::random_failed(&error))?;
    let ended = runtime::on_core(serve(plan, &runtime, dir, received, up));
    ended.map_err(|error| start_error::event_loop_failed(&error))?
}

async fn serve(
    plan: &NodeConfig,
    runtime: &RealRuntime,
    dir: &Path,
    mut received: watch::Receiver<BrokerCommand>,
    up: impl FnOnce(BrokerInfo),
) -> Result<(), ProcessError> {
    let shown = dir.display().to_string();
    let mut node = tokio::select! {
        biased;
        node = Node::start(plan, runtime, &shown) => node?,
        // The broker is not serving yet, so a clean shutdown would gain nothing.
        _ = received.wait_for(|order| *order != BrokerCommand::Serve) => return Ok(()),
    };
    up(BrokerInfo {
        bound: node.bound.clone(),
        advertised: node.advertised.clone(),
        cluster_id: node
            .server
            .broker()
            .metadata()
            .state()
            .cluster_id()
            .to_string(),
        report: std::mem::take(&mut node.report),
    });
    let order = received
        .wait_for(|order| *order != BrokerCommand::Serve)
        .await;
    match order.map(|order| *order) {
        Ok(BrokerCommand::Stop) => node.stop().await,
        // Drop the node without a clean shutdown: unwritten data is lost, as in a crash.
        _ => Ok(()),
    }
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
                let died = self.end(BrokerCommand::Crash).await;
                return ended.map(drop).and(died);
            }
        };
        if let Some(ready) = &self.ready {
            ready.write(&brokers.iter().map(|one| &one.bound).collect::<Vec<_>>())?;
        }
        let ready_ms = self.began.elapsed().as_millis();
        let text = banner::of_several(self.directory, &self.settings, &brokers, ready_ms);
        banner::print(&text);
        let signal = self.serve(&mut signals).await;
        let stopped = stop(self.end(BrokerCommand::Stop), signal, &mut signals).await;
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

    /// Sends `order` to every broker and waits until all have exited.
    async fn end(&mut self, order: BrokerCommand) -> Result<(), ProcessError> {
        for local_broker in &self.brokers {
            local_broker.commands.send_replace(order);
        }
        let mut all = Ok(());
        while self
            .brokers
            .iter()
            .any(|local_broker| local_broker.thread.is_some())
        {
            let update = self.events.recv().await;
            let (number, update) = update.expect("this struct holds a sender");
            if let BrokerEvent::Ended(ended) = update {
                self.brokers[index_of(number)].join();
                all = all.and(ended);
            }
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
