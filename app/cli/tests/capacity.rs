//! At a limit of the machine, the broker rejects the operation that would pass it, keeps serving,
//! and starts again under the same limit with all acknowledged records.

mod mqtt;

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use highwater_runtime::DiskBackend;
use tempfile::TempDir;

use crate::harness::{Broker, highwater, run_with_input, succeeded};

/// The partitions of topic `t`.
const PARTITIONS: usize = 40;

#[derive(Clone, Copy, Debug)]
enum Limit {
    Descriptors,
    MemoryMaps,
    DiskSpace,
    Inodes,
}

impl Limit {
    /// The words with which an error names the limit.
    fn name(self) -> &'static str {
        match self {
            Self::Descriptors => "256 file descriptors (`ulimit -n`, LimitNOFILE)",
            Self::MemoryMaps => "200 memory maps (sysctl vm.max_map_count)",
            Self::DiskSpace => "MiB of free disk space",
            Self::Inodes => "free inodes",
        }
    }
}

/// A broker under one limit, and the records that it has acknowledged in topic `t`.
struct Limited {
    limit: Limit,
    broker: Option<Broker>,
    acknowledged: Vec<String>,
    /// The broker's directory.
    root: PathBuf,
    /// The process in whose mount namespace a small tmpfs is mounted at `dir`.
    mount: Option<Child>,
    dir: TempDir,
}

impl Limited {
    fn new(limit: Limit) -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        Self {
            limit,
            broker: None,
            acknowledged: Vec::new(),
            root: dir.path().to_owned(),
            mount: None,
            dir,
        }
    }

    /// Returns `None` if the limit needs a tmpfs and this user cannot mount one.
    fn start(limit: Limit) -> Option<Self> {
        let mut it = Self::new(limit);
        match limit {
            Limit::DiskSpace => it.mount("size=100m,nr_inodes=1m")?,
            Limit::Inodes => it.mount("size=4g,nr_inodes=1000")?,
            Limit::Descriptors | Limit::MemoryMaps => {}
        }
        it.launch();
        it.ok(&format!("topic create t -p {PARTITIONS}"));
        it.produce_to_every_partition();
        Some(it)
    }

    fn mount(&mut self, options: &str) -> Option<()> {
        let path = self.dir.path().display();
        let script = format!("mount -t tmpfs -o {options} tmpfs {path} && echo && exec cat");
        let mut command = Command::new("unshare");
        command.args(["-Urm", "sh", "-c", &script]);
        self.mount = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .ok();
        let stdout = self.mount.as_mut().and_then(|child| child.stdout.take());
        if stdout.is_none_or(|mut stdout| stdout.read_exact(&mut [0]).is_err()) {
            crate::harness::skip("cannot mount a tmpfs in a user namespace");
            return None;
        }
        self.root = format!("/proc/{}/root{path}", self.mount.as_ref()?.id()).into();
        Some(())
    }

    /// Fills the tmpfs until `free_mib` MiB are left.
    fn fill_disk(&self, free_mib: u64) {
        let path = self.root.join("ballast");
        let disk = highwater_real_runtime::RealDisk::open_read_only(&self.root);
        let free = disk.expect("it exists").volume().free_bytes;
        let len = usize::try_from(free - (free_mib << 20)).expect("a small disk");
        fs::write(path, vec![1; len]).expect("it fits");
    }

    /// Creates files until `free` inodes are left. There are never fewer: writes that the broker has
    /// stopped resume only with a margin.
    fn fill_inodes(&self, free: u64) {
        let disk = highwater_real_runtime::RealDisk::open_read_only(&self.root);
        for number in free..disk.expect("it exists").volume().free_inodes {
            File::create(self.root.join(format!("ballast{number}"))).expect("an inode is free");
        }
    }

    fn launch(&mut self) {
        self.launch_with(&[]);
    }

    fn launch_with(&mut self, args: &[&str]) {
        let mut command = Broker::command(&self.root, "127.0.0.1:0", args);
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.dir.path().join("log"));
        command.stderr(log.expect("it can be created"));
        match self.limit {
            // SAFETY: a single system call, which is safe between fork and exec.
            Limit::Descriptors => unsafe {
                command.pre_exec(|| {
                    let (rlim_cur, rlim_max) = (256, 256);
                    libc::setrlimit(libc::RLIMIT_NOFILE, &libc::rlimit { rlim_cur, rlim_max });
                    Ok(())
                });
            },
            Limit::MemoryMaps => drop(command.env("HIGHWATER_MAX_MAP_COUNT", "200")),
            Limit::DiskSpace | Limit::Inodes => {}
        }
        let launched = Broker::launch(command, &self.root);
        self.broker = Some(launched.unwrap_or_else(|ended| panic!("{ended}: {}", self.log())));
    }

    fn broker(&self) -> &Broker {
        self.broker.as_ref().expect("it runs")
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).expect("it was created")
    }

    fn args<'a>(&'a self, line: &'a str) -> Vec<&'a str> {
        line.split(' ').chain(["-b", &self.broker().addr]).collect()
    }

    fn run(&self, line: &str, input: &str) -> Output {
        run_with_input(&self.args(line), input)
    }

    fn ok(&self, line: &str) -> String {
        succeeded(&[line], self.run(line, ""))
    }

    /// Runs a command that must fail with an error that contains `reason`.
    fn rejects(&self, line: &str, input: &str, reason: &str) {
        let output = self.run(line, input);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{:?}: {line}", self.limit);
        assert!(error.contains(reason), "{line}: {error}");
    }

    fn produce_to_every_partition(&mut self) {
        let mut input = String::new();
        for partition in 0..PARTITIONS {
            let value = format!("record {}", self.acknowledged.len());
            input += &format!("{{\"partition\":{partition},\"value\":\"{value}\"}}\n");
            self.acknowledged.push(value);
        }
        let line = "produce t -i jsonl --same-partition --delivery-timeout 30";
        succeeded(&[line], self.run(line, &input));
    }

    fn check_records(&mut self) {
        let read = self.ok("consume t --offset start -e");
        let mut read: Vec<&str> = read.lines().collect();
        read.sort_unstable();
        self.acknowledged.sort_unstable();
        assert_eq!(read, self.acknowledged, "{:?}", self.limit);
    }

    /// Checks the records now, after `kill -9`, and after a clean shutdown.
    fn check_restarts(&mut self) {
        self.check_records();
        self.broker.take().expect("it runs").kill();
        self.launch();
        self.check_records();
        let (code, _) = self.broker.take().expect("it runs").stop();
        assert_eq!(code, Some(0), "{}", self.log());
        self.launch();
        self.check_records();
        assert!(!self.log().contains("too many open"), "{}", self.log());
    }
}

impl Drop for Limited {
    fn drop(&mut self) {
        self.broker = None;
        if let Some(mut mount) = self.mount.take() {
            // Closes its standard input, so `cat` exits.
            let _ = mount.wait();
        }
    }
}

#[test]
fn partitions_beyond_any_limit_are_rejected_before_they_are_committed() {
    use Limit::{Descriptors, DiskSpace, Inodes, MemoryMaps};
    let limits = [Descriptors, MemoryMaps, DiskSpace, Inodes];
    for mut it in limits.into_iter().filter_map(Limited::start) {
        let name = it.limit.name();
        // The disk limits are reached with fewer partitions than this process may open.
        let count = match it.limit {
            Descriptors | MemoryMaps => 100,
            DiskSpace | Inodes => 300,
        };
        if let DiskSpace = it.limit {
            it.fill_disk(16);
        }
        it.rejects(&format!("topic create big -p {count} --dry-run"), "", name);
        it.rejects(&format!("topic create big -p {count}"), "", name);
        it.rejects(
            &format!("topic alter t -p {}", PARTITIONS + count),
            "",
            name,
        );
        it.ok(&format!("config set num.partitions={count}"));
        it.rejects("produce big --delivery-timeout 5", "x", name);
        assert!(it.log().contains(name), "{}", it.log());
        assert!(!it.ok("topic list").contains("big"));
        it.ok("topic create small -p 2");
        it.produce_to_every_partition();
        it.check_restarts();
    }
}

#[test]
fn more_segments_than_descriptors_or_maps_are_served_recovered_and_deleted() {
    let limits = [Limit::Descriptors, Limit::MemoryMaps];
    for mut it in limits.into_iter().filter_map(Limited::start) {
        it.ok("topic alter t -c segment.ms=1");
        (0..9).for_each(|_| it.produce_to_every_partition());
        let files = fs::read_dir(it.root.join("data/t-0")).expect("it exists");
        let is_segment = |entry: &fs::DirEntry| entry.path().extension() == Some("msg".as_ref());
        assert!(files.flatten().filter(is_segment).count() * PARTITIONS > 256);
        it.check_restarts();
        let maps = fs::read_to_string(format!("/proc/{}/maps", it.broker().pid()));
        let mapped = maps.expect("Linux").matches(".msg").count();
        assert!(mapped < 200, "{mapped} segments are mapped");
        it.ok("topic delete t --yes");
        it.ok(&format!("topic create t -p {PARTITIONS}"));
        it.acknowledged.clear();
        it.produce_to_every_partition();
        it.check_restarts();
    }
}

#[test]
fn a_flood_of_connections_does_not_disturb_connected_clients() {
    let mut it = Limited::start(Limit::Descriptors).expect("it needs no tmpfs");
    it.ok("topic alter t -c segment.ms=1");
    let spawn = |line| {
        let mut command = highwater(&it.args(line));
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.spawn().expect("the binary starts")
    };
    let mut producer = spawn("produce t -p 0 --delivery-timeout 30");
    let mut consumer = spawn("consume t -p 0 --offset 1 -n 301");
    let mut input = producer.stdin.take().expect("it is a pipe");
    let mut output = BufReader::new(consumer.stdout.take().expect("it is a pipe")).lines();
    let mut round_trip = |number: usize| {
        writeln!(input, "{number}").expect("the producer runs");
        let read = output.next().expect("the consumer runs").expect("text");
        assert_eq!(read, number.to_string());
        read
    };
    it.acknowledged.push(round_trip(0));

    let connect = |_| TcpStream::connect(&it.broker().addr).expect("the backlog has room");
    let mut flood: Vec<TcpStream> = (0..400).map(connect).collect();
    let last = flood.last_mut().expect("400 connections");
    last.set_read_timeout(Some(Duration::from_secs(60)))
        .expect("a socket");
    assert_eq!(last.read(&mut [0]).ok(), Some(0), "it was not rejected");
    // Most of these records roll a segment.
    it.acknowledged.extend((1..=300).map(&mut round_trip));

    drop((flood, input));
    assert!(producer.wait().expect("it ends").success());
    assert!(consumer.wait().expect("it ends").success());
    assert!(it.log().contains("which is the file descriptor limit"));
    it.check_restarts();
}

#[test]
fn a_nearly_full_disk_rejects_only_produce_and_new_partitions() {
    let limits = [Limit::DiskSpace, Limit::Inodes];
    for mut it in limits.into_iter().filter_map(Limited::start) {
        it.ok("topic create old expiring");
        for line in ["produce old", "produce expiring"] {
            succeeded(&[line], it.run(line, "a\nb\n"));
        }
        // Produce needs an eighth of this small volume, and 64 inodes.
        if let Limit::DiskSpace = it.limit {
            it.fill_disk(11);
        } else {
            it.fill_inodes(60);
        }
        await_log(&it, "free: rejecting produce requests");
        it.rejects("produce t --delivery-timeout 1", "x", "nearly full");
        it.rejects("cluster status", "", "Broker 1 is out of disk space");
        let doctor = it.run("doctor", "");
        assert_eq!(doctor.status.code(), Some(1));
        assert!(String::from_utf8_lossy(&doctor.stdout).contains("disk_full"));
        it.rejects("topic create new", "", it.limit.name());

        // The first commit creates `__consumer_offsets`.
        it.ok("group reset g --topic t --to end -y");
        it.ok("topic delete-records old -p 0 --before 1 --yes");
        assert_eq!(it.ok("consume old --offset start -e"), "b\n");
        it.ok("topic delete old --yes");
        it.ok("topic alter expiring -c retention.ms=1 -y");
        await_log(&it, "deleted because of retention.ms");
        it.check_restarts();
        assert!(
            it.ok("group list")
                .lines()
                .any(|line| line.starts_with("g "))
        );
        it.ok("group reset g --topic t --to start");
    }
}

#[test]
fn segment_rolls_of_all_partitions_leave_the_inodes_that_deletion_needs() {
    let Some(it) = Limited::start(Limit::Inodes) else {
        return;
    };
    it.ok("topic alter t -c segment.ms=300");
    let input: String = (0..PARTITIONS)
        .map(|partition| format!("{{\"partition\":{partition},\"value\":\"v\"}}\n"))
        .collect();
    let line = "produce t -i jsonl --same-partition --delivery-timeout 1";
    // Enough for a few rolls of every partition.
    it.fill_inodes(240);
    let accepted = (0..20).take_while(|_| {
        std::thread::sleep(Duration::from_millis(600));
        it.run(line, &input).status.success()
    });
    assert!(accepted.count() < 20, "{}", it.log());
    await_log(&it, "inodes free: rejecting produce requests");
    // Time for the scheduler to roll the remaining segments, if it wrongly does.
    std::thread::sleep(Duration::from_millis(1_500));

    let disk = highwater_real_runtime::RealDisk::open_read_only(&it.root).expect("it exists");
    let free_inodes = disk.volume().free_inodes;
    assert!(free_inodes >= 64, "{free_inodes} inodes are free");
    it.ok("topic delete t --yes");
    await_log(&it, "accepting produce requests again");
    it.ok("topic create small");
    succeeded(&["produce"], it.run("produce small", "x"));
}

fn await_log(it: &Limited, text: &str) {
    let found = (0..3_000).any(|_| {
        std::thread::sleep(Duration::from_millis(10));
        it.log().contains(text)
    });
    assert!(found, "{text:?} is not in: {}", it.log());
}
