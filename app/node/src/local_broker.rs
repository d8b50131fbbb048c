//! One broker of a local cluster: its settings, its thread, and the commands that it obeys.

use std::path::{Path, PathBuf};
use std::thread::{self, JoinHandle};

use highwater_metadata::StaticSettings;
use highwater_metadata::settings::{Address, Listener, Protocol};
use highwater_real_runtime::runtime::RealRuntime;
use tokio::sync::{mpsc, watch};

use crate::data_dir::Directory;
use crate::instance::{Instance, InstancePlan};
use crate::listeners::ListenerPlan;
use crate::members::Members;
use crate::{NodeError, NodeInfo, ReloadTrigger, host, listeners, on_event_loop, start_error};

/// A command for a broker's thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerCommand {
    Serve,
    /// Disconnect the MQTT clients, and keep replicating.
    Drain,
    /// Shut down cleanly.
    Stop,
    /// Exit without a clean shutdown, as in a crash.
    Crash,
}

/// An event from a broker's thread.
pub(crate) enum BrokerEvent {
    /// The broker is serving clients.
    Up(Box<NodeInfo>),
    /// The broker has published the wills of its MQTT clients.
    Drained,
    /// The broker has exited and its data directory is unlocked.
    Ended(Result<(), NodeError>),
}

/// One broker of the local cluster, running or stopped.
pub(crate) struct LocalBroker {
    number: u8,
    plan: InstancePlan,
    directory: PathBuf,
    pub(crate) commands: watch::Sender<BrokerCommand>,
    /// `None` while the broker is stopped.
    pub(crate) thread: Option<JoinHandle<()>>,
}

impl LocalBroker {
    pub(crate) fn new(
        number: u8,
        count: u8,
        settings: &StaticSettings,
        dir: &Directory,
        (nodes, secret): (&str, &[u8]),
        reload: &ReloadTrigger,
    ) -> Result<Self, NodeError> {
        let dir = dir.path().join(format!("node-{number}"));
        let known = listeners::settings_of(settings)?.listeners;
        check_port_ranges(&known, count)?;
        let mut own = vec![
            ("node.id", number.to_string()),
            ("cluster.nodes", nodes.to_owned()),
            ("data_dir", dir.display().to_string()),
        ];
        for (protocol, key) in Protocol::SETTINGS {
            let listeners = known.iter().filter(|it| it.protocol == protocol);
            own.push((key, nth(listeners.map(|it| (it, &it.address)), number)?));
        }
        let advertised = known
            .iter()
            .filter_map(|it| Some((it, it.advertised.as_ref()?)));
        own.push(("advertised.listeners", nth(advertised, number)?));
        let defaults = listeners::defaults(settings, number - 1);
        let own = own.iter().map(|(key, value)| (*key, value.as_str()));
        let settings = settings.clone().overridden_by(own);
        let settings = settings.expect("each setting was validated or is generated here");
        let members = Members::of(&settings)?;
        let cluster = members
            .as_ref()
            .map(|it| it.config_with(vec![highwater_types::Secret::new(secret.to_vec())]));
        Ok(Self {
            number,
            directory: dir,
            plan: InstancePlan {
                listeners: ListenerPlan::new(&settings, defaults, true)?,
                settings: settings.on_machine(host::machine(count)),
                cluster: members.zip(cluster),
                reload: reload.clone(),
                broker_count: count,
            },
            commands: watch::channel(BrokerCommand::Serve).0,
            thread: None,
        })
    }

    /// Starts the broker on its own thread.
    pub(crate) fn start(
        &mut self,
        tell: &mpsc::UnboundedSender<(u8, BrokerEvent)>,
    ) -> Result<(), NodeError> {
        let (number, plan, dir) = (self.number, self.plan.clone(), self.directory.clone());
        let (orders, received) = watch::channel(BrokerCommand::Serve);
        self.commands = orders;
        let tell = tell.clone();
        let life = move || {
            // The receiver lives as long as the process.
            let report = |event| drop(tell.send((number, event)));
            let ended = run_broker(&plan, &dir, received, report);
            report(BrokerEvent::Ended(ended));
        };
        let name = format!("highwater-broker-{number}");
        let started = thread::Builder::new().name(name).spawn(life);
        self.thread = Some(started.map_err(|error| start_error::spawn_failed(&error))?);
        Ok(())
    }

    /// Pins the ports that the OS assigned, so that clients find the broker again after a restart.
    pub(crate) fn keep_port(&mut self, info: &NodeInfo) {
        self.plan.listeners.keep_ports(&info.bound);
    }

    /// Joins the thread of a broker that has exited.
    pub(crate) fn join(&mut self) {
        if let Some(thread) = self.thread.take() {
            // A panic on that thread would have aborted the process.
            let _ = thread.join();
        }
    }
}

/// The setting of broker `number` for a list of listeners: the first broker's `addresses`, with
/// each port increased by `number - 1`. Empty, which means unset, without addresses.
fn nth<'a>(
    addresses: impl Iterator<Item = (&'a Listener, &'a Address)>,
    number: u8,
) -> Result<String, NodeError> {
    let mut entries = Vec::new();
    for (Listener { name, .. }, address) in addresses {
        let port = match address.port {
            0 => Some(0),
            port => port.checked_add(u16::from(number) - 1),
        };
        let port = port.ok_or_else(|| {
            NodeError::usage(format!(
                "the port of broker {number} is out of range when starting at {}: choose a lower \
                 port for listener {name}.",
                address.port
            ))
        })?;
        let host = address.host.clone();
        entries.push(format!("{name}://{}", Address { host, port }.addr()));
    }
    Ok(entries.join(","))
}

/// Rejects two listeners whose ranges of `count` consecutive ports overlap.
fn check_port_ranges(listeners: &[Listener], count: u8) -> Result<(), NodeError> {
    let fixed = || listeners.iter().filter(|it| it.address.port != 0);
    for (index, one) in fixed().enumerate() {
        let overlaps = |other: &&Listener| {
            other.address.host == one.address.host
                && other.address.port.abs_diff(one.address.port) < count.into()
        };
        if let Some(other) = fixed().skip(index + 1).find(overlaps) {
            return Err(NodeError::usage(format!(
                "with --nodes {count}, each listener takes {count} consecutive ports: choose ports \
                 for {} and {} that are at least {count} apart.",
                one.name, other.name
            )));
        }
    }
    Ok(())
}

/// Runs one broker on the current thread until it exits.
fn run_broker(
    plan: &InstancePlan,
    dir: &Path,
    received: watch::Receiver<BrokerCommand>,
    report: impl Fn(BrokerEvent),
) -> Result<(), NodeError> {
    let runtime = plan.open_runtime(dir)?;
    on_event_loop(serve(plan, &runtime, dir, received, report))
}

async fn serve(
    plan: &InstancePlan,
    runtime: &RealRuntime,
    dir: &Path,
    mut received: watch::Receiver<BrokerCommand>,
    report: impl Fn(BrokerEvent),
) -> Result<(), NodeError> {
    let shown = dir.display().to_string();
    let (node, info) = tokio::select! {
        biased;
        node = Instance::start(plan, runtime, &shown) => node?,
        // The broker is not serving yet, so a clean shutdown would gain nothing.
        _ = received.wait_for(|order| *order != BrokerCommand::Serve) => return Ok(()),
    };
    report(BrokerEvent::Up(Box::new(info)));
    let mut next = async |last| received.wait_for(|it| *it != last).await.map(|it| *it);
    let mut order = next(BrokerCommand::Serve).await;
    if let Ok(BrokerCommand::Drain) = order {
        node.drain().await;
        report(BrokerEvent::Drained);
        order = next(BrokerCommand::Drain).await;
    }
    match order {
        Ok(BrokerCommand::Stop) => node.stop().await,
        // Drop the node without a clean shutdown: unwritten data is lost, as in a crash.
        _ => Ok(()),
    }
}
