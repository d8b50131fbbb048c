//! A simulated broker machine: its disk, network endpoint, process and power state.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};
use std::time::Duration;

use highwater_broker::{Broker, LoginService};
use highwater_log::PAGE_CACHE_TRUST_FILE;
use highwater_metadata::MetadataState;
use highwater_runtime::{DiskBackend, Lock, Runtime};
use highwater_server::Server;
use highwater_server::health::Report;
use highwater_sim_runtime::{DiskEvent, Faults, Image, SimDisk, SimNet, SimObjects, Tear};

use super::installation::Installation;
use super::process;
use super::runtime::{MachineState, Marks, ProcessEnv, seed_of};
use super::uplink::Uplink;
use crate::exec;
use crate::exec::Machine;
use crate::latency::Device;
use crate::mutant::Mutant;
use crate::plan::Plan;
use crate::trace::{Event, Trace};

/// The broker that runs in a simulated process.
pub type SimBroker = Arc<Broker>;

/// The state of a broker process.
pub type Status = highwater_timeline::Process;

/// How often a machine may have lost data, by cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataLosses {
    /// Power losses and, in a cluster, startups at which the broker must assume one.
    pub page_caches: u64,
    /// Failed fsyncs.
    pub failed_syncs: u64,
    /// Faults that destroy fsynced data.
    pub disks: u64,
}

/// A broker's machine. Clones share the same state.
#[derive(Clone)]
pub struct Node {
    inner: Arc<Inner>,
}

struct Inner {
    number: u8,
    plan: Plan,
    net: SimNet,
    uplink: OnceLock<Uplink>,
    objects: SimObjects,
    device: Device,
    machine_state: MachineState,
    installation: Installation,
    trace: Trace,
    marks: Marks,
    disk: Lock<SimDisk>,
    copy: Lock<Option<Image>>,
    /// See [`Node::startup_limits`].
    startup_limits: Lock<Vec<(&'static str, String)>>,
    /// The corrupt files because of which the broker may fail to start.
    fatal_files: Lock<Vec<String>>,
    /// The losses that the disk does not count itself.
    losses: Lock<DataLosses>,
    disk_number: Lock<u32>,
    status: Lock<Status>,
    server: Lock<Option<Server>>,
    login_service: Lock<Option<Arc<dyn LoginService>>>,
    /// See [`Node::take_final_metadata`].
    final_metadata: Lock<Option<(u64, Arc<MetadataState>)>>,
    stop: Lock<Stop>,
    last_stop: Lock<Option<(u64, Duration)>>,
    crashes: Lock<std::collections::BTreeMap<u64, Duration>>,
    /// See [`Node::has_stopped_cleanly`].
    clean_shutdowns: Lock<BTreeSet<u64>>,
    machine: Lock<Option<Machine>>,
}

/// Whether a shutdown was requested, and the waker of the task that waits for the request.
#[derive(Default)]
struct Stop {
    requested: bool,
    waker: Option<Waker>,
}

impl Node {
    /// Whether the broker serves no records of a segment because reads of its header have failed.
    pub fn has_given_up_on_segment(&self) -> bool {
        let has_broken_segment = self.broker().is_some_and(|broker| {
            let catalog = broker.catalog();
            let mut partitions = catalog.partitions();
            partitions.any(|one| one.with_log(|log| log.segments().any(|segment| segment.broken)))
        });
        has_broken_segment && self.disk().counts().reads_failed > 0
    }

    /// Creates the machine `number` with an empty disk. [`Node::start`] starts it.
    pub fn new(
        number: u8,
        plan: Plan,
        net: &SimNet,
        objects: &SimObjects,
        trace: Trace,
        marks: Marks,
    ) -> Self {
        let seed = seed_of(plan.seed, number);
        let device = Device::new(seed, plan.sync_mean);
        let disk = SimDisk::with_latency(seed, device.latency());
        disk.set_faults(|faults: &mut Faults| {
            faults.write_back_permille = plan.write_back_permille;
            faults.tear.unit = plan.write_back_unit;
            faults.cache_reverts = plan.cache_reverts;
            faults.volume_bytes = plan.volume_bytes();
            faults.phantom_sync = plan.mutant == Some(Mutant::NoFsync);
            faults.phantom_sync_dir = plan.mutant == Some(Mutant::NoDirSync);
            faults.silent_sync_failure = plan.mutant == Some(Mutant::IgnoreSyncError);
        });
        let installation = Installation::default();
        installation.install(plan.first_release(number));
        let installed = plan.upgrades().then(|| installation.clone());
        let observed = trace.clone();
        disk.observe(Arc::new(move |event: &DiskEvent<'_>| {
            installed.iter().for_each(|it| it.on_disk_event(event));
            let DiskEvent {
                op,
                path,
                at,
                len,
                ok,
            } = *event;
            observed.add(
                exec::now(),
                Event::Disk {
                    node: number,
                    op,
                    path: path.into(),
                    at,
                    len,
                    ok,
                },
            );
        }));
        let inner = Inner {
            number,
            startup_limits: Lock::new(plan.setup().startup_limits),
            plan,
            net: net.machine(number),
            uplink: OnceLock::new(),
            objects: objects.clone(),
            device,
            machine_state: MachineState::default(),
            installation,
            trace,
            marks,
            disk: Lock::new(disk),
            copy: Lock::default(),
            fatal_files: Lock::default(),
            losses: Lock::default(),
            last_stop: Lock::default(),
            crashes: Lock::default(),
            clean_shutdowns: Lock::default(),
            disk_number: Lock::default(),
            status: Lock::new(Status::Down),
            server: Lock::new(None),
            login_service: Lock::new(None),
            final_metadata: Lock::new(None),
            stop: Lock::default(),
            machine: Lock::new(None),
        };
        Self {
            inner: Arc::new(inner),
        }
    }

    /// The machine's number, which is also the id of its broker.
    pub fn number(&self) -> u8 {
        self.inner.number
    }

    /// The plan of the run.
    pub fn plan(&self) -> &Plan {
        &self.inner.plan
    }

    /// The limits in the settings file, beside the settings of the plan.
    pub fn startup_limits(&self) -> Vec<(&'static str, String)> {
        self.inner.startup_limits.lock().clone()
    }

    /// Removes those limits for the next process.
    pub fn remove_startup_limits(&self) {
        self.inner.startup_limits.lock().clear();
    }

    /// The latency model of the disk.
    pub fn device(&self) -> &Device {
        &self.inner.device
    }

    /// The state of the machine that outlives its processes.
    pub fn machine_state(&self) -> &MachineState {
        &self.inner.machine_state
    }

    /// The release that is installed on the machine.
    pub fn installation(&self) -> &Installation {
        &self.inner.installation
    }

    /// The disk handle of the latest process.
    pub fn disk(&self) -> SimDisk {
        self.inner.disk.lock().clone()
    }

    /// The incarnation of the latest process.
    pub fn incarnation(&self) -> u64 {
        self.inner.disk.lock().incarnation()
    }

    /// The state of the broker process.
    pub fn status(&self) -> Status {
        self.inner.status.lock().clone()
    }

    /// This machine's handle to the network.
    pub fn net(&self) -> &SimNet {
        &self.inner.net
    }

    /// Connects the machine to the network of another cluster, before its first process starts. Its own
    /// cluster is the `nth` there, from 0.
    pub(crate) fn add_uplink(&self, other: &SimNet, nth: u8) {
        self.inner
            .uplink
            .get_or_init(|| Uplink::new(other, nth, self.number()));
    }

    /// The connection to the network of another cluster, if the run has one.
    pub(crate) fn uplink(&self) -> Option<&Uplink> {
        self.inner.uplink.get()
    }

    fn nets(&self) -> impl Iterator<Item = &SimNet> {
        std::iter::once(self.net()).chain(self.uplink().map(Uplink::net))
    }

    /// The object store, which all machines share.
    pub fn objects(&self) -> &SimObjects {
        &self.inner.objects
    }

    /// The broker, while it is up. Callers must only inspect it.
    pub fn broker(&self) -> Option<SimBroker> {
        let server = self.inner.server.lock();
        server.as_ref().map(|it| Arc::clone(it.broker()))
    }

    /// Whether the broker is up and passes `/ready`.
    pub fn is_ready(&self) -> bool {
        let server = self.inner.server.lock().clone();
        server.is_some_and(|it| it.readiness().is_ok())
    }

    /// The health that the broker reports, while it is up.
    pub fn health(&self) -> Option<Report> {
        let server = self.inner.server.lock().clone();
        server.map(|it| it.health())
    }

    /// The size of the copies of unread MQTT messages, if the broker leads their partition.
    pub fn unread_kept_bytes(&self) -> u64 {
        let server = self.inner.server.lock().clone();
        let load = |it: Server| it.mqtt_stats().unread_kept_bytes.load(Ordering::Relaxed);
        server.map_or(0, load)
    }

    /// The applied index and the metadata with which the last process ended. It may have acted on a
    /// commit that no other broker has applied yet.
    pub fn take_final_metadata(&self) -> Option<(u64, Arc<MetadataState>)> {
        self.inner.final_metadata.lock().take()
    }

    fn trace_line(&self, what: String) {
        let node = self.inner.number;
        let what = what.into();
        self.inner
            .trace
            .add(exec::now(), Event::Broker { node, what });
    }

    fn set(&self, status: Status) {
        self.trace_line(format!("{status:?}"));
        if status != Status::Up {
            let gone = self.inner.server.lock().take();
            if let Some(metadata) = gone.as_ref().map(|it| it.broker().metadata()) {
                *self.inner.final_metadata.lock() = Some((metadata.applied(), metadata.state()));
            }
            drop(gone);
        }
        *self.inner.status.lock() = status;
    }

    /// Starts the process, which must not be running.
    pub fn start(&self) {
        if self.has_reported_corrupt_file() {
            // The operator follows the advice for a cluster member: start with an empty directory.
            self.inner.marks.add("workload.corrupt-disk-replaced");
            self.kill();
            self.replace_disk();
        }
        self.nets().for_each(SimNet::power_on);
        if self.inner.machine.lock().is_some() {
            self.apply_mutant();
            if !self.trusts_page_cache() {
                self.note_unverifiable_start();
            }
        }
        // Set immediately, so that no other task also starts the process.
        *self.inner.status.lock() = Status::Starting;
        let mut machine = self.inner.machine.lock();
        if let Some(machine) = &*machine {
            machine.restart();
            return;
        }
        let inner = self.inner.clone();
        *machine = Some(Machine::start("broker", move || {
            let node = Node {
                inner: inner.clone(),
            };
            async move { node.run().await }
        }));
    }

    /// Whether a process that started now would trust the page cache, which it does unless the
    /// machine has rebooted, or an fsync failed or was slow.
    fn trusts_page_cache(&self) -> bool {
        let disk = self.disk();
        let boot = disk.boot().map(u64::to_be_bytes);
        let is_same = |noted: &[u8]| boot.is_some_and(|boot| noted == boot);
        disk.peek(PAGE_CACHE_TRUST_FILE, is_same) == Some(true)
    }

    /// Records that the next process cannot tell whether it has lost unsynced records. In a
    /// cluster it then gives way to other replicas, even to one that really has.
    pub fn note_unverifiable_start(&self) {
        self.inner.losses.lock().page_caches += u64::from(self.inner.plan.brokers > 1);
    }

    /// Records that a fault destroys fsynced data.
    pub fn note_disk_loss(&self) {
        self.inner.losses.lock().disks += 1;
    }

    /// How often this machine may have lost data so far.
    pub fn data_losses(&self) -> DataLosses {
        let (noted, counts) = (*self.inner.losses.lock(), self.disk().counts());
        DataLosses {
            page_caches: noted.page_caches + counts.power_losses,
            failed_syncs: counts.syncs_failed,
            ..noted
        }
    }

    /// Corrupts the disk before a restart, if the plan's planted bug calls for it.
    fn apply_mutant(&self) {
        let gone = match self.inner.plan.mutant {
            Some(Mutant::BitFlip) => false,
            Some(Mutant::SegmentGone) => true,
            _ => return,
        };
        let disk = self.disk().reboot();
        let dir = (0..4)
            .map(|partition| format!("t0-{partition}"))
            .find_map(|dir| {
                let names = disk.list(&dir).ok()?;
                let number = |name: &str| name.strip_suffix(".msg")?.parse::<u64>().ok();
                let segments = names
                    .into_iter()
                    .filter(|entry| number(&entry.name).is_some());
                let last = segments.max_by_key(|entry| number(&entry.name))?;
                (last.len > 300).then(|| (format!("{dir}/{}", last.name), last.len))
            });
        let Some((path, len)) = dir else { return };
        self.trace_line(format!("mutant: corrupted {path}"));
        if gone {
            let _ = disk.remove(&path);
        } else {
            disk.corrupt(&path, len / 2, 3);
        }
    }

    /// Runs one incarnation of the process, from startup to exit.
    async fn run(self) {
        self.set(Status::Starting);
        *self.inner.stop.lock() = Stop::default();
        let ended = process::run(&self, &self.inner.plan, self.new_process()).await;
        self.nets().for_each(SimNet::kill);
        self.set(Status::Ended(ended));
    }

    /// The runtime of the next process on this machine: the broker, or an offline tool.
    pub fn new_process(&self) -> Runtime {
        let disk = {
            let mut disk = self.inner.disk.lock();
            *disk = disk.reboot();
            disk.clone()
        };
        let inner = &*self.inner;
        ProcessEnv {
            seed: inner.plan.seed,
            node: inner.number,
            disk,
            net: inner.net.clone(),
            objects: inner.objects.clone(),
            clock: inner.plan.clock_of(inner.number),
            machine_state: inner.machine_state.clone(),
            buggify_permille: inner.plan.buggify_permille,
            packer_cpu_wait: inner.plan.compression.cpu_wait,
            trace: inner.trace.clone(),
            marks: inner.marks.clone(),
        }
        .into_runtime()
    }

    /// Sets the service that the login hook of this process and of all later ones calls.
    pub fn set_login_service(&self, service: Arc<dyn LoginService>) {
        if let Some(server) = &*self.inner.server.lock() {
            server.security().set_login_service(Arc::clone(&service));
        }
        *self.inner.login_service.lock() = Some(service);
    }

    /// Marks the process as up.
    pub fn set_up(&self, server: &Server) {
        if let Some(service) = self.inner.login_service.lock().clone() {
            server.security().set_login_service(service);
        }
        *self.inner.server.lock() = Some(server.clone());
        self.set(Status::Up);
    }

    /// Counts a coverage event of the simulator.
    pub(super) fn mark(&self, event: &'static str) {
        self.inner.marks.add(event);
    }

    /// Adds a line about the process or its machine to the trace.
    pub fn log(&self, line: String) {
        self.trace_line(line);
    }

    /// The incarnation whose clean shutdown was requested last, and when.
    pub fn last_stop(&self) -> Option<(u64, Duration)> {
        *self.inner.last_stop.lock()
    }

    /// When `incarnation` was killed or lost power, if it was.
    pub fn crashed_at(&self, incarnation: u64) -> Option<Duration> {
        self.inner.crashes.lock().get(&incarnation).copied()
    }

    fn note_crash(&self) {
        let mut crashes = self.inner.crashes.lock();
        crashes.entry(self.incarnation()).or_insert(exec::now());
    }

    /// Records that the process has completed a clean shutdown.
    pub(super) fn note_clean_shutdown(&self) {
        if let Some((incarnation, _)) = self.last_stop().filter(|_| self.is_running()) {
            self.inner.clean_shutdowns.lock().insert(incarnation);
        }
    }

    /// Whether `incarnation` has ended with a clean shutdown.
    pub fn has_stopped_cleanly(&self, incarnation: u64) -> bool {
        self.inner.clean_shutdowns.lock().contains(&incarnation)
    }

    /// Requests a clean shutdown.
    pub fn stop(&self) {
        *self.inner.last_stop.lock() = Some((self.disk().incarnation(), exec::now()));
        let mut stop = self.inner.stop.lock();
        stop.requested = true;
        if let Some(waits) = stop.waker.take() {
            waits.wake();
        }
    }

    /// Whether the process is up, has not been asked to shut down, and is in `incarnation`.
    pub fn is_serving(&self, incarnation: u64) -> bool {
        self.status() == Status::Up
            && !self.inner.stop.lock().requested
            && self.disk().incarnation() == incarnation
    }

    /// Completes when a shutdown is requested.
    pub async fn stop_requested(&self) {
        poll_fn(|cx| {
            let mut stop = self.inner.stop.lock();
            if stop.requested {
                return Poll::Ready(());
            }
            stop.waker = Some(cx.waker().clone());
            Poll::Pending
        })
        .await;
    }

    /// Whether the process is starting or up, and not frozen.
    pub fn is_running(&self) -> bool {
        matches!(self.status(), Status::Starting | Status::Up) && !self.disk().is_frozen()
    }

    /// Begins a crash from inside a task of the process. No other task runs, and what this one still
    /// does has no effect. [`Node::kill`] or [`Node::power_loss`] must follow.
    pub fn freeze(&self, loses_power: bool) {
        self.machine(Machine::pause);
        self.disk().freeze();
        if loses_power {
            self.nets().for_each(SimNet::power_off)
        } else {
            self.nets().for_each(SimNet::kill)
        }
    }

    /// Marks the dead process as one that has exited on its own.
    pub fn set_ended(&self, why: &str) {
        self.set(Status::Ended(why.to_owned()));
    }

    /// Kills the process; its machine keeps running.
    pub fn kill(&self) {
        self.note_crash();
        self.machine(Machine::kill);
        self.disk().kill();
        self.nets().for_each(SimNet::kill);
        self.set(Status::Down);
    }

    /// Powers off the machine. `tear` determines which unsynced data survives.
    pub fn power_loss(&self, tear: Tear) {
        self.note_crash();
        self.machine(Machine::kill);
        self.disk().power_loss_with(tear);
        self.nets().for_each(SimNet::power_off);
        self.set(Status::Down);
    }

    /// Replaces the disk with an empty one. The machine must be down.
    pub fn replace_disk(&self) {
        self.trace_line("disk replaced with an empty one".to_owned());
        self.inner.fatal_files.lock().clear();
        self.note_disk_loss();
        *self.inner.disk_number.lock() += 1;
        self.disk().wipe();
    }

    /// Leaves an empty directory in place of the disk, and returns the disk. The machine must be down.
    pub fn unmount_disk(&self) -> Image {
        self.trace_line("volume unmounted".to_owned());
        *self.inner.disk_number.lock() += 1;
        let volume = self.disk().image();
        self.disk().wipe();
        volume
    }

    /// Ends [`Node::unmount_disk`]. The machine must be down.
    pub fn mount_disk(&self, volume: Image) {
        self.trace_line("volume mounted".to_owned());
        *self.inner.disk_number.lock() += 1;
        self.disk().restore(volume);
    }

    /// Records that the broker may fail to start, because the file `path` is corrupt.
    pub fn expect_failed_start(&self, path: &str) {
        self.inner.fatal_files.lock().push(path.to_owned());
    }

    /// Whether the process has failed to start, with an error that names such a file.
    fn has_reported_corrupt_file(&self) -> bool {
        let files = self.inner.fatal_files.lock();
        matches!(self.status(), Status::Ended(why) if files.iter().any(|path| why.contains(path)))
    }

    /// How often the disk was replaced or restored from a copy.
    pub fn disk_number(&self) -> u32 {
        *self.inner.disk_number.lock()
    }

    /// Copies the disk, for [`Node::restore_disk_copy`].
    pub fn copy_disk(&self) {
        *self.inner.copy.lock() = Some(self.disk().image());
    }

    /// Restores the disk from the copy, if there is one. The machine must be down.
    pub fn restore_disk_copy(&self) {
        if let Some(copy) = self.inner.copy.lock().take() {
            self.trace_line("disk restored from an old copy".to_owned());
            self.note_disk_loss();
            *self.inner.disk_number.lock() += 1;
            self.disk().restore(copy);
        }
    }

    /// Pauses the process until [`Node::resume`]. The machine still receives network traffic.
    pub fn pause(&self) {
        self.trace_line("paused".to_owned());
        self.machine(Machine::pause);
    }

    /// Resumes a paused process.
    pub fn resume(&self) {
        self.trace_line("resumed".to_owned());
        self.machine(Machine::resume);
    }

    /// Suspends the whole machine until [`Node::wake_up`]; its monotonic clock stops, too.
    pub fn suspend(&self) {
        self.trace_line("suspended".to_owned());
        self.inner.machine_state.suspend(true);
        self.machine(Machine::pause);
    }

    /// Resumes a suspended machine.
    pub fn wake_up(&self) {
        self.trace_line("resumed from suspend".to_owned());
        self.inner.machine_state.suspend(false);
        self.machine(Machine::resume);
    }

    fn machine(&self, act: impl FnOnce(&Machine)) {
        if let Some(machine) = &*self.inner.machine.lock() {
            act(machine);
        }
    }

    /// Waits at most `limit` for the process to be up, restarting it if it exits. Returns whether
    /// it is up.
    pub async fn wait_until_up(&self, limit: Duration) -> bool {
        let until = exec::now() + limit;
        while exec::now() < until {
            match self.status() {
                // A frozen process is about to be killed.
                Status::Up if self.is_running() => return true,
                Status::Ended(_) => {
                    exec::sleep(Duration::from_millis(300)).await;
                    if matches!(self.status(), Status::Ended(_)) {
                        self.start();
                    }
                }
                Status::Down | Status::Starting | Status::Up => {}
            }
            exec::sleep(Duration::from_millis(20)).await;
        }
        self.status() == Status::Up
    }
}
