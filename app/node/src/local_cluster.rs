//! A local cluster of several brokers in one process, as `highwater start --nodes N` runs it.
//!
//! ```text
//!  the caller's event loop -- commands --> one thread per broker
//!                          <-- events ----
//! ```
//! The brokers share nothing: each has its own thread, data directory and ports, and talks to the
//! others over TCP like brokers on separate machines. Each can therefore be killed independently.

use std::fs;
use std::os::unix::fs::DirBuilderExt;

use highwater_metadata::StaticSettings;
use highwater_real_runtime::disk::{PRIVATE_MODE, reject_kafka_directory, reject_other_release};
use highwater_real_runtime::runtime::os_random;
use tokio::sync::mpsc;

use crate::local_broker::{BrokerCommand, BrokerEvent, LocalBroker};
use crate::{Directory, NodeConfig, NodeError, NodeInfo, ports, start_error};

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

/// Brokers with the ids from 1, each running or stopped. Before dropping it, await
/// [`LocalCluster::stop`] or [`LocalCluster::kill_all`]: the drop removes a temporary directory,
/// and does not wait for the brokers.
pub struct LocalCluster {
    settings: StaticSettings,
    brokers: Vec<LocalBroker>,
    event_sender: mpsc::UnboundedSender<(u8, BrokerEvent)>,
    events: mpsc::UnboundedReceiver<(u8, BrokerEvent)>,
    directory: Directory,
}

/// The result of [`LocalCluster::kill`] or [`LocalCluster::restart`].
#[derive(Debug)]
pub enum LocalClusterEvent {
    /// The broker serves again.
    Restarted,
    /// The broker has exited, and its data directory is unlocked.
    Killed,
    /// The broker failed to start, and remains stopped.
    Failed(NodeError),
}

impl LocalCluster {
    /// Plans `count` brokers, at least two, and creates their parent directory. Each listener of
    /// `config` takes `count` consecutive ports.
    ///
    /// # Errors
    /// [`NodeError`], whose message says what to correct.
    pub fn new(count: u8, config: NodeConfig) -> Result<Self, NodeError> {
        assert!(count >= 2, "a local cluster of {count} brokers");
        let NodeConfig {
            settings,
            ephemeral,
            reload,
        } = config;
        if let Some(key) = MANAGED_SETTINGS
            .iter()
            .find(|key| settings.value(key).is_some())
        {
            return Err(NodeError::usage(format!(
                "--nodes configures its own cluster: remove {key}, or start each node separately \
                 with --node-id and --cluster."
            )));
        }
        let dir = Directory::choose(
            ephemeral,
            settings.value("data_dir").unwrap_or(DEFAULT_DIRECTORY),
        )?;
        fs::DirBuilder::new()
            .recursive(true)
            .mode(PRIVATE_MODE)
            .create(dir.path())
            .map_err(|error| {
                NodeError::failed(format!(
                    "cannot create directory {}: {error}. Choose another one with --data-dir.",
                    dir.path().display()
                ))
            })?;
        // Checked here because `ports::nodes` writes to the cluster's directory.
        reject_kafka_directory(dir.path())
            .map_err(|error| start_error::directory_failed(&error))?;
        for number in 1..=count {
            reject_other_release(
                &dir.path().join(format!("node-{number}")),
                settings.supported_levels(),
            )
            .map_err(|error| start_error::directory_failed(&error))?;
        }
        let nodes = ports::nodes(dir.path(), count)?;
        let settings = settings.with_replicas(usize::from(count));
        // Without a secret, any process on this machine could pose as a broker and bypass the ACLs.
        let secret = os_random::<32>();
        let secret = secret.map_err(|error| start_error::random_failed(&error))?;
        let local_brokers: Result<Vec<LocalBroker>, NodeError> = (1..=count)
            .map(|number| {
                LocalBroker::new(number, count, &settings, &dir, (&nodes, &secret), &reload)
            })
            .collect();
        let (event_sender, events) = mpsc::unbounded_channel();
        Ok(Self {
            settings,
            brokers: local_brokers?,
            event_sender,
            events,
            directory: dir,
        })
    }

    /// The parent of the brokers' data directories.
    #[must_use]
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// The settings that the brokers share, with the defaults that depend on their number.
    #[must_use]
    pub fn settings(&self) -> &StaticSettings {
        &self.settings
    }

    /// Starts every broker, once, and waits until all are serving.
    ///
    /// # Errors
    /// The first failed startup. Then, or if the future is dropped, other brokers may be running.
    pub async fn start(&mut self) -> Result<Vec<NodeInfo>, NodeError> {
        for local_broker in &mut self.brokers {
            local_broker.start(&self.event_sender)?;
        }
        let mut up: Vec<Option<NodeInfo>> = self.brokers.iter().map(|_| None).collect();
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

    /// Whether broker `id` is starting or serving; `None` if there is no such broker. A killed
    /// broker counts as running until [`LocalCluster::next_event`] has reported its exit.
    #[must_use]
    pub fn is_running(&self, id: u8) -> Option<bool> {
        let local_broker = self.brokers.get(usize::from(id).checked_sub(1)?)?;
        Some(local_broker.thread.is_some())
    }

    /// Makes broker `id`, which must exist, exit as in a crash.
    pub fn kill(&mut self, id: u8) {
        self.brokers[index_of(id)]
            .commands
            .send_replace(BrokerCommand::Crash);
    }

    /// Starts the stopped broker `id` again, on the same ports.
    ///
    /// # Errors
    /// If its thread cannot be created.
    pub fn restart(&mut self, id: u8) -> Result<(), NodeError> {
        assert_eq!(
            self.is_running(id),
            Some(false),
            "broker {id} is not stopped"
        );
        self.brokers[index_of(id)].start(&self.event_sender)
    }

    /// Waits for the next event, and returns it with the broker's id. Cancel safe.
    pub async fn next_event(&mut self) -> (u8, LocalClusterEvent) {
        loop {
            let (id, event) = self
                .events
                .recv()
                .await
                .expect("this struct holds a sender");
            match event {
                BrokerEvent::Up(_) => return (id, LocalClusterEvent::Restarted),
                BrokerEvent::Drained => {}
                BrokerEvent::Ended(ended) => {
                    self.brokers[index_of(id)].join();
                    let failed = ended.err().map(LocalClusterEvent::Failed);
                    return (id, failed.unwrap_or(LocalClusterEvent::Killed));
                }
            }
        }
    }

    /// Makes every broker exit as in a crash, and waits for them.
    ///
    /// # Errors
    /// The first failed startup that was not reported yet.
    pub async fn kill_all(&mut self) -> Result<(), NodeError> {
        self.command_all(BrokerCommand::Crash).await
    }

    /// Shuts down cleanly. Drains all brokers before it stops any, because the wills need a quorum.
    ///
    /// # Errors
    /// The first error of a broker. All have exited.
    pub async fn stop(&mut self) -> Result<(), NodeError> {
        let drained = self.command_all(BrokerCommand::Drain).await;
        drained.and(self.command_all(BrokerCommand::Stop).await)
    }

    /// Sends `order` to every running broker and waits until each has drained or exited.
    async fn command_all(&mut self, order: BrokerCommand) -> Result<(), NodeError> {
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
