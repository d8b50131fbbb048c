//! Runs one seed: startup, faults, healing and checks.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::{Arc, Mutex, mpsc};
use std::time::{Duration, Instant};

use highwater_runtime::task::{LocalBoxFuture, join_all};
use highwater_sim_runtime::{DiskCounts, SimNet, SimObjects};
use highwater_timeline::Recorder;
use highwater_timeline::text::joined;

use crate::client::admin::create_planned_topics;
use crate::client::configurer::{raise_replication_limits, raise_small_segments};
use crate::client::{finals, probe};
use crate::cluster::runtime::Marks;
use crate::cluster::{CLIENTS, FaultCounts, Node, SimCluster};
use crate::exec::VirtualTime;
use crate::exemption::Exemption;
use crate::history::Failure;
use crate::mutant::Mutant;
use crate::plan::{MarkHit, Plan};
use crate::run::{CheckInput, Judged, Phase, Run, Workload, retention};
use crate::trace::{CLIENTS_START, Event, PLAN, Trace, VIOLATION};
use crate::watch::converge;
use crate::{exec, nemesis, watch, workloads};

/// The virtual time after which a run fails. The longest healthy runs have a subscriber with a receive
/// maximum of 1, which needs about 8 s for the messages of each second of a long rebalance.
const VIRTUAL_LIMIT: Duration = Duration::from_secs(3_600);

/// The CPU time without any event after which a run fails. This catches busy loops, in which virtual
/// time does not advance.
const IDLE_CPU_LIMIT: Duration = Duration::from_secs(30);

/// The CPU time after which any run fails, and the real time without any event. The latter catches a
/// deadlock, and a busy loop where the operating system does not report the CPU time of a thread.
const RUN_LIMIT: Duration = Duration::from_secs(600);

/// Virtual time for clients to finish their pending work after the faults end.
const DRAIN_LIMIT: Duration = Duration::from_secs(60);

/// After [`DRAIN_LIMIT`], the wait ends once no record has been read for this long.
const READ_PAUSE_MAX: Duration = Duration::from_secs(1);

/// About 20 rolls a second during the wait for a full ISR.
const MANY_SEGMENTS: usize = 600;

/// The same rate during the probe. The fsyncs of these rolls alone can saturate a simulated disk.
const MANY_SEGMENTS_IN_PROBE: usize = 140;

/// The property that a run violates if it hangs.
pub(crate) const TERMINATION: &str = "termination: the run finishes";

/// How to run a seed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Print every event as it happens.
    pub print: bool,
    /// A planted bug.
    pub mutant: Option<Mutant>,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The seed.
    pub seed: u64,
    /// The violation, or `None` if the run passed.
    pub failure: Option<Failure>,
    /// When the run ended, in virtual time.
    pub virtual_time: Duration,
    /// The hash of the trace.
    pub hash: u64,
    /// Number of events in the trace.
    pub events: u64,
    /// The events with their times; see [`Trace::events`].
    pub log: Vec<(Duration, Event)>,
    /// The faults that changed something, by kind.
    pub fault_counts: FaultCounts,
    /// The number of injected faults that changed nothing.
    pub faults_without_effect: u64,
    /// How often each exemption was used.
    pub exemptions: BTreeMap<&'static str, u64>,
    /// How many acknowledged records the final checks have judged.
    pub judged: Judged,
    /// Coverage events, by name.
    pub marks: BTreeMap<&'static str, u64>,
    /// The marks at which faults were injected.
    pub mark_hits: Vec<MarkHit>,
    /// The counters of all disks, summed.
    pub disk: DiskCounts,
    /// Records acknowledged.
    pub acked: u64,
    /// Records read by consumers during the run.
    pub read: u64,
}

impl Outcome {
    /// When the safety phase began; `None` if the run ended earlier.
    pub fn clients_started(&self) -> Option<Duration> {
        let is_start =
            |event: &Event| matches!(event, Event::Client { what, .. } if &**what == CLIENTS_START);
        let start = self.log.iter().find(|(_, event)| is_start(event));
        start.map(|(at, _)| *at)
    }

    /// When the violation was detected, or else when the run ended.
    pub fn last_event(&self) -> Duration {
        self.log.last().map_or(Duration::ZERO, |(at, _)| *at)
    }

    /// The time of the last event up to which this run equals `other`.
    pub fn equal_until(&self, other: &Self) -> Duration {
        // The first event lists the plan.
        let pairs = self.log.iter().zip(&other.log).skip(1);
        let last = pairs.take_while(|(one, other)| one == other).last();
        last.map_or(Duration::ZERO, |((at, _), _)| *at)
    }

    /// The counts of coverage events, faults and disk events, by name.
    pub fn events(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let disk = &self.disk;
        let counted = [
            ("disk.lossy-power-loss", disk.lossy_power_losses),
            ("disk.sync-failed", disk.syncs_failed),
            ("disk.rejected-full", disk.rejected_full),
            ("disk.read-failed", disk.reads_failed),
        ];
        let both = self.marks.iter().chain(&self.fault_counts);
        both.map(|(event, count)| (*event, *count)).chain(counted)
    }
}

/// Runs the plan generated from `seed`.
pub fn run(seed: u64, options: Options) -> Outcome {
    run_plan(Plan::draw(seed), options)
}

/// Runs `plan` on a thread of its own.
pub fn run_plan(plan: Plan, options: Options) -> Outcome {
    run_traced(plan, options.mutant, &Trace::new(options.print))
}

/// Runs `plan` with `mutant` on a thread of its own, recording events in `trace`.
pub fn run_traced(mut plan: Plan, mutant: Option<Mutant>, trace: &Trace) -> Outcome {
    let seed = plan.seed;
    plan.mutant = mutant;
    let (done, verdict) = mpsc::channel();
    let (inner, marks) = (trace.clone(), Marks::default());
    let traps = marks.traps.clone();
    let panicked: Arc<Mutex<Option<String>>> = Arc::default();
    let message = panicked.clone();
    let builder = std::thread::Builder::new().name(format!("seed {seed}"));
    let (stat_sender, stat_path) = mpsc::channel();
    let thread = builder.spawn(move || {
        let _ =
            stat_sender.send(std::fs::canonicalize("/proc/thread-self/stat").unwrap_or_default());
        crate::panic::catch_into(message);
        highwater_types::strict_checks::enable();
        #[cfg(debug_assertions)]
        if let Some(bug) = mutant.and_then(Mutant::site) {
            highwater_types::planted_bug::enable(bug);
        }
        let outcome = exec::run(seed, VIRTUAL_LIMIT, simulate(plan, inner, marks));
        let _ = done.send(outcome);
    });
    let thread = thread.expect("the OS can spawn another thread");
    let outcome = match watch(&verdict, trace, &stat_path.recv().unwrap_or_default()) {
        Ok(mut outcome) => {
            let _ = thread.join();
            outcome.hash = trace.hash();
            outcome.events = trace.count();
            outcome.log = trace.events();
            outcome
        }
        Err(mpsc::RecvTimeoutError::Disconnected) => {
            let _ = thread.join();
            let why = panicked.lock().expect("set once").take();
            let why = why.unwrap_or_else(|| "a panic without a message".to_owned());
            aborted(seed, trace, Failure::safety("no panics", why))
        }
        Err(mpsc::RecvTimeoutError::Timeout) => {
            let what = "the run makes no progress; its thread is abandoned".to_owned();
            aborted(seed, trace, Failure::liveness(TERMINATION, what))
        }
    };
    Outcome {
        mark_hits: traps.hits(),
        ..outcome
    }
}

/// Waits for the outcome for as long as the trace grows. `stat_path` has the run's CPU time, so a busy
/// machine fails no run.
fn watch(
    verdict: &mpsc::Receiver<Outcome>,
    trace: &Trace,
    stat_path: &Path,
) -> Result<Outcome, mpsc::RecvTimeoutError> {
    let (mut count, mut cpu_then, mut then) = (0, Duration::ZERO, Instant::now());
    loop {
        let result = verdict.recv_timeout(Duration::from_secs(1));
        if !matches!(result, Err(mpsc::RecvTimeoutError::Timeout)) {
            return result;
        }
        let cpu = cpu_time_in(stat_path, 2);
        if trace.count() > count {
            (count, cpu_then, then) = (trace.count(), cpu, Instant::now());
        }
        if cpu > cpu_then + IDLE_CPU_LIMIT || cpu.max(then.elapsed()) > RUN_LIMIT {
            return result;
        }
    }
}

/// The sum of the first `field_count` CPU times in a `stat` file of Linux: user and system time, and then
/// those of the reaped children. It is zero without that file.
pub(crate) fn cpu_time_in(stat_path: &Path, field_count: usize) -> Duration {
    let stat = std::fs::read_to_string(stat_path).unwrap_or_default();
    let after_name = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    let fields = after_name.split_whitespace().skip(11).take(field_count);
    // A tick is 10 ms.
    Duration::from_millis(10 * fields.filter_map(|it| it.parse::<u64>().ok()).sum::<u64>())
}

/// The outcome of a run that panicked or hung.
fn aborted(seed: u64, trace: &Trace, failure: Failure) -> Outcome {
    let log = trace.events();
    Outcome {
        seed,
        failure: Some(failure),
        virtual_time: log.last().map_or(Duration::ZERO, |(at, _)| *at),
        hash: trace.hash(),
        events: trace.count(),
        log,
        fault_counts: FaultCounts::new(),
        faults_without_effect: 0,
        exemptions: BTreeMap::new(),
        judged: Judged::default(),
        marks: BTreeMap::new(),
        mark_hits: Vec::new(),
        disk: DiskCounts::default(),
        acked: 0,
        read: 0,
    }
}

/// Builds the brokers and clients of `plan` without starting them.
pub(crate) fn build(plan: Plan, trace: &Trace, marks: &Marks) -> Rc<Run> {
    highwater_types::override_knobs(plan.knobs());
    let violation = Rc::default();
    let others = (1..).zip(plan.other_clusters()).map(|(nth, other)| {
        let (trace, shared) = (
            trace.of_other_cluster(nth),
            (Vec::new(), Rc::clone(&violation)),
        );
        build_cluster(other, Vec::new(), &trace, &Marks::default(), shared)
    });
    let (others, workloads) = (others.collect(), workloads::of(&plan));
    let run = build_cluster(plan, workloads, trace, marks, (others, violation));
    // The first cluster reaches the second, and all others reach the first.
    let links = run.others.iter().map(|other| (other, &run)).enumerate();
    for (nth, (from, to)) in links.chain(run.others.first().map(|to| (0, (&run, to)))) {
        let nodes = from.cluster.nodes().iter();
        nodes.for_each(|node| node.add_uplink(to.cluster.net(), nth as u8));
    }
    run
}

fn build_cluster(
    plan: Plan,
    workloads: Vec<Box<dyn Workload>>,
    trace: &Trace,
    marks: &Marks,
    linked: (Vec<Rc<Run>>, Rc<OnceCell<Failure>>),
) -> Rc<Run> {
    let seed = plan.seed;
    let net = SimNet::new(seed, Arc::new(VirtualTime));
    net.set_faults(|faults| {
        faults.delay_us_min = 50;
        faults.delay_us_max = 2_000;
        faults.slow_permille = plan.slow_net_permille;
        faults.half_open = plan.half_open;
        faults.short_read_permille = plan.short_read_permille;
    });
    trace.add(
        exec::now(),
        Event::Fault(format!("{PLAN} {seed}: {plan:?}").into()),
    );
    let objects = SimObjects::new(seed, Arc::new(VirtualTime));
    let node = |number| {
        Node::new(
            number,
            plan.clone(),
            &net,
            &objects,
            trace.clone(),
            marks.clone(),
        )
    };
    let nodes: Vec<Node> = (1..=plan.brokers).map(node).collect();
    let world = Rc::new(SimCluster::new(&plan, nodes, net, trace, marks));
    let run = Run::new(plan, workloads, world, trace.clone(), marks.clone(), linked);
    retention::track_tier_ends(&run);
    run
}

async fn simulate(plan: Plan, trace: Trace, marks: Marks) -> Outcome {
    let seed = plan.seed;
    crate::plan::reseed::schedule(&plan.reseeds);
    let run = build(plan, &trace, &marks);
    if let Some(recorder) = trace.recorder() {
        sample_each_step(recorder, &run);
    }
    for one in run.clusters() {
        exec::spawn(watch::quorum::run(Rc::clone(one)));
    }
    let result = phases(&run).await;
    let failure = run.first_violation().or(result.clone().err());
    let (mut fault_counts, mut faults_without_effect) = (FaultCounts::new(), 0);
    for one in run.clusters() {
        one.cluster.quorum().inbox().close();
        let (counts, without_effect) = one.faults.counts(&one.cluster);
        add_counts(&mut fault_counts, counts);
        faults_without_effect += without_effect;
    }
    if let Some(failure) = &failure {
        let what = format!("{VIOLATION}: {}: {}", failure.property, failure.detail);
        trace.add(exec::now(), Event::Fault(what.into()));
        trace.freeze();
    }
    run.clusters().for_each(|one| one.phase.set(Phase::Done));
    let virtual_time = exec::now();
    let nodes = Vec::from_iter(run.clusters().flat_map(|one| one.cluster.nodes()).cloned());
    let disk = disk_counts(&nodes);
    // Kill all processes; otherwise their memory would never be freed.
    nodes.iter().for_each(Node::kill);
    exec::sleep(Duration::from_secs(3)).await;
    let (mut exemptions, mut marks) = (BTreeMap::new(), BTreeMap::new());
    for one in run.clusters() {
        add_counts(&mut marks, one.marks.counts());
        add_counts(&mut exemptions, one.exemptions.counts());
    }
    let history = run.history.borrow();
    Outcome {
        seed,
        failure,
        virtual_time,
        hash: 0,
        events: 0,
        log: Vec::new(),
        fault_counts,
        faults_without_effect,
        exemptions,
        judged: result.unwrap_or_default(),
        marks,
        mark_hits: Vec::new(),
        disk,
        acked: history.acked,
        read: history.records_read,
    }
}

fn add_counts(sums: &mut BTreeMap<&'static str, u64>, counts: BTreeMap<&'static str, u64>) {
    for (name, count) in counts {
        *sums.entry(name).or_default() += count;
    }
}

/// Sums the counters of all disks.
fn disk_counts(nodes: &[Node]) -> DiskCounts {
    let mut sum = DiskCounts::default();
    for node in nodes {
        let one = node.disk().counts();
        sum.power_losses += one.power_losses;
        sum.lossy_power_losses += one.lossy_power_losses;
        sum.syncs_failed += one.syncs_failed;
        sum.rejected_full += one.rejected_full;
        sum.fetches += one.fetches;
        sum.reads_failed += one.reads_failed;
        sum.appends_failed += one.appends_failed;
        sum.syncs += one.syncs;
    }
    sum
}

/// Runs the phases in order: startup, faults, healing, liveness checks, final checks.
async fn phases(run: &Rc<Run>) -> Result<Judged, Failure> {
    in_each_cluster(run, async |one| {
        start_brokers(one).await?;
        create_planned_topics(one).await
    })
    .await?;
    for workload in &run.workloads {
        workload.set_up(run).await?;
    }
    run.log("run", CLIENTS_START.to_owned());
    run.workloads.iter().for_each(|it| it.start(run));
    in_each_cluster(run, async |one| {
        exec::spawn(watch::run(Rc::clone(one)));
        nemesis::run(one).await;
        one.first_violation().map_or(Ok(()), Err)?;
        heal(one).await
    })
    .await?;
    drain(run).await?;
    for workload in &run.workloads {
        workload.finish(run).await?;
    }
    let judged = Cell::new(Judged::default());
    in_each_cluster(run, async |one| {
        let mut counts = check(one).await?;
        counts.add(judged.get());
        judged.set(counts);
        watch::stored::check(one)?;
        // Last, because they may wait, which must not change what the other checks see.
        watch::asked::await_state(one).await?;
        converge::await_health(one).await
    })
    .await?;
    Ok(judged.get())
}

/// Runs `step` in all clusters at once.
async fn in_each_cluster(
    run: &Rc<Run>,
    step: impl AsyncFn(&Rc<Run>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let step = &step;
    let steps = run.clusters().map(|one| -> LocalBoxFuture<'_, _> {
        Box::pin(async move { step(one).await.map_err(|failure| one.locate(failure)) })
    });
    join_all(steps.collect()).await.into_iter().collect()
}

/// Starts every broker on its empty disk.
///
/// # Errors
/// A liveness failure if a broker is not up within 30 s.
pub(crate) async fn start_brokers(run: &Run) -> Result<(), Failure> {
    let nodes = run.cluster.nodes();
    nodes.iter().for_each(Node::start);
    for node in nodes {
        if !node.wait_until_up(Duration::from_secs(30)).await {
            let what = format!("broker {}: {:?}", node.number(), node.status());
            return Err(Failure::liveness(
                "startup: a broker starts on an empty disk",
                what,
            ));
        }
    }
    Ok(())
}

/// Ends the faults and checks that the cluster recovers.
async fn heal(run: &Rc<Run>) -> Result<(), Failure> {
    run.workloads.iter().for_each(|it| it.heal(run));
    nemesis::heal(run).await?;
    run.reassignments_stopped.set(true);
    if !run.cluster.is_single_node() {
        for workload in &run.workloads {
            workload.settle(run).await?;
        }
        let is_raised = |is_raised| run.exemptions.excuses(Exemption::LimitRaised, is_raised);
        let rolls_before = run.marks.count("log.rolled");
        let mut probed = probe::run(run).await;
        let rolls = (run.marks.count("log.rolled") - rolls_before) as usize;
        if probed.as_ref().is_err_and(|failure| failure.liveness)
            && rolls > MANY_SEGMENTS_IN_PROBE
            && is_raised(raise_small_segments(run, MANY_SEGMENTS_IN_PROBE).await)
        {
            converge::await_full_isr(run).await?;
            probed = probe::run(run).await;
        }
        probed?;
        let mut recovered = converge::await_full_isr(run).await;
        if recovered.is_err() && is_raised(raise_replication_limits(run, MANY_SEGMENTS).await) {
            recovered = converge::await_full_isr(run).await;
        }
        recovered?;
    }
    Ok(())
}

/// Waits for the clients to finish.
async fn drain(run: &Rc<Run>) -> Result<(), Failure> {
    run.clusters().for_each(|one| one.phase.set(Phase::Drain));
    let is_busy = || !run.busy.borrow().is_empty() && run.first_violation().is_none();
    let wait = async |limit| {
        let until = exec::now() + limit;
        while is_busy() && exec::now() < until {
            exec::sleep(Duration::from_millis(50)).await;
        }
    };
    wait(DRAIN_LIMIT).await;
    // A fetch covers one segment, so a long log of tiny segments takes longer than any fixed limit.
    while is_busy() {
        let before = run.history.borrow().records_read;
        wait(READ_PAUSE_MAX).await;
        let has_read = run.history.borrow().records_read > before;
        if !run.exemptions.excuses(Exemption::StillReading, has_read) {
            break;
        }
    }
    if let Some(seen) = run.first_violation() {
        return Err(seen);
    }
    let busy = run.busy.borrow().clone();
    if !busy.is_empty() {
        let what = format!(
            "{} did not finish within {DRAIN_LIMIT:?} of the last fault",
            joined(&busy)
        );
        let property = "progress: clients finish their pending work after the faults end";
        return Err(Failure::liveness(property, what));
    }
    Ok(())
}

/// Checks the final state.
async fn check(run: &Rc<Run>) -> Result<Judged, Failure> {
    if !run.cluster.is_single_node() {
        converge::await_equal_replicas(run).await?;
    }
    let finals = finals::read(run).await?;
    crate::client::time_ranges::check(run).await?;
    let history = run.history.borrow();
    let evidence = CheckInput {
        plan: &run.plan,
        history: &history,
        final_state: &finals,
        has_failed_syncs: disk_counts(run.cluster.nodes()).syncs_failed > 0,
        exemptions: &run.exemptions,
    };
    let mut judged = Judged::default();
    for workload in &run.workloads {
        judged.add(workload.check(run, &evidence)?);
    }
    let mut violations = run
        .cluster
        .nodes()
        .iter()
        .flat_map(|it| it.disk().take_violations());
    let property = "disk contract: the broker uses the disk API correctly";
    violations
        .next()
        .map_or(Ok(judged), |it| Err(Failure::safety(property, it)))
}

/// Samples the cluster after every step of the executor, when no lock is held. Call it before any
/// task is spawned. It must not fill a cache that the run reads, as `latest_metadata` would.
pub(crate) fn sample_each_step(recorder: Recorder, run: &Rc<Run>) {
    let run = Rc::downgrade(run);
    exec::after_each_step(move || {
        let Some(run) = run.upgrade() else {
            return;
        };
        let (mut recording, cluster, now) = (recorder.lock(), &run.cluster, exec::now());
        // The final shutdown of all brokers is not part of the run.
        if run.phase.get() == Phase::Done {
            return recording.finish();
        }
        for node in cluster.nodes() {
            recording.set_process(now, node.number(), node.status());
        }
        recording.set_blocked(now, blocked_links(cluster));
        let brokers = cluster
            .brokers()
            .map(|(node, broker)| (node.number(), broker));
        recording.sample(now, cluster.controller(), brokers);
    });
}

fn blocked_links(cluster: &SimCluster) -> Vec<(u8, u8)> {
    let net = cluster.net();
    if !net.has_blocked_links() {
        return Vec::new();
    }
    let machines = || cluster.nodes().iter().map(Node::number).chain([CLIENTS]);
    let links = machines().flat_map(|from| machines().map(move |to| (from, to)));
    links
        .filter(|(from, to)| net.is_blocked(*from, *to))
        .collect()
}
