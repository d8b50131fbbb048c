//! The steps of a broker's startup that need no event loop: validation, and locking the directory.

use highwater_metadata::StaticSettings;
use highwater_metadata::settings::Layers;
use highwater_real_runtime::disk::reject_kafka_directory;
use highwater_real_runtime::runtime::{self, RealRuntime};
use highwater_runtime::task::LocalBoxFuture;

use crate::instance::InstancePlan;
use crate::listeners::{self, ListenerPlan};
use crate::members::{self, Members};
use crate::{Directory, Instance, NodeConfig, NodeError, NodeInfo, host, ports, start_error};

/// A broker whose settings are valid and whose data directory is locked. It must outlive the event
/// loop of its [`Instance`], because dropping it removes a temporary directory.
pub struct Startup {
    plan: InstancePlan,
    runtime: RealRuntime,
    /// Dropped last.
    directory: Directory,
}

impl Startup {
    /// Validates `config`, reads the files that it names, and locks the data directory.
    ///
    /// # Errors
    /// [`NodeError`], whose message says what to correct.
    pub fn new(config: NodeConfig) -> Result<Self, NodeError> {
        let NodeConfig {
            settings,
            ephemeral,
            reload,
        } = config;
        let members = Members::of(&settings)?;
        let count = members.as_ref().map_or(0, Members::count);
        let defaults = listeners::defaults(&settings, 0);
        let listeners = ListenerPlan::new(&settings, defaults, members.is_some())?;
        let cluster = members.as_ref().map(Members::config).transpose()?;
        let plan = InstancePlan {
            listeners,
            settings: settings.with_replicas(count).on_machine(host::machine(1)),
            cluster: members.zip(cluster),
            broker_count: 1,
            reload,
        };
        let data_dir = Layers::of_statics(&plan.settings)
            .broker_settings()
            .data_dir;
        let directory = Directory::choose(ephemeral, &data_dir)?;
        if plan.cluster.is_none() {
            ports::reject_local_cluster_directory(directory.path())?;
        }
        let runtime = plan.open_runtime(directory.path())?;
        if plan.cluster.is_none() {
            members::reject_member_as_single_node(runtime.disk(), &directory.shown())?;
        }
        Ok(Self {
            plan,
            runtime,
            directory,
        })
    }

    /// The data directory.
    #[must_use]
    pub fn directory(&self) -> &Directory {
        &self.directory
    }

    /// The settings, with the defaults that depend on the size of the cluster.
    #[must_use]
    pub fn settings(&self) -> &StaticSettings {
        &self.plan.settings
    }

    /// Whether the broker is a member of a cluster, and so waits for the others when it starts.
    #[must_use]
    pub fn is_in_cluster(&self) -> bool {
        self.plan.cluster.is_some()
    }

    /// Recovers the logs and starts to serve. Call it once, inside [`on_event_loop`]. Dropping the
    /// future stops the broker as a crash would.
    ///
    /// # Errors
    /// [`NodeError`], whose message says what the operator must do.
    pub fn start(&self) -> LocalBoxFuture<'_, Result<(Instance, NodeInfo), NodeError>> {
        Box::pin(async move {
            Instance::start(&self.plan, &self.runtime, &self.directory.shown()).await
        })
    }
}

/// Runs `main` to completion in a new event loop on this thread. The tasks that it spawns are
/// dropped when it returns.
///
/// # Errors
/// The error of `main`, or that no event loop can be created.
pub fn on_event_loop<T, E: From<NodeError>>(
    main: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    runtime::on_core(main).map_err(|error| start_error::event_loop_failed(&error))?
}

/// Validates the listener and cluster settings and reads their files, as [`Startup::new`] does, but
/// changes nothing. Also rejects a data directory that belongs to Apache Kafka.
///
/// # Errors
/// [`NodeError`] with the setting that the operator must correct.
pub fn check_settings(settings: &StaticSettings) -> Result<(), NodeError> {
    let members = Members::of(settings)?;
    ListenerPlan::new(settings, Vec::new(), members.is_some())?;
    if let Some(members) = members {
        members.config()?;
    }
    let data_dir = Layers::of_statics(settings).broker_settings().data_dir;
    reject_kafka_directory(data_dir.as_ref()).map_err(|error| start_error::directory_failed(&error))
}
