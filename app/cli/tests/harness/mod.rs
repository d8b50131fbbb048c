//! Runs the binary as a user does: passes arguments, and captures the output and exit code.

#![allow(dead_code, reason = "each test file uses a part")]

pub mod http;
pub mod kafka_case;
pub mod member;
mod ports;
pub mod txn_producer;

use std::io::Write;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::time::{Duration, Instant};
use std::{fs, thread};

#[allow(unused_imports, reason = "each test file uses a part")]
pub use ports::{reserved_addresses, reserved_range};

/// How long startup may take on a loaded machine.
const START_LIMIT: Duration = Duration::from_secs(60);
/// How long to wait for something that is slow on a loaded machine.
const WAIT_LIMIT: Duration = Duration::from_secs(60);
/// How long a broker may take to exit after a signal.
const STOP_LIMIT: Duration = Duration::from_secs(30);

/// Reports that a test cannot run because the system restricts it, as a container or a chroot may.
///
/// # Panics
/// If `HIGHWATER_TEST_NO_SKIP` is set, as it is in CI.
pub fn skip(reason: &str) {
    let may_skip = std::env::var_os("HIGHWATER_TEST_NO_SKIP").is_none();
    assert!(may_skip, "{reason}, and HIGHWATER_TEST_NO_SKIP is set");
    eprintln!("skipped: {reason}");
}

/// Returns a command for the binary, without the inherited environment variables that affect it.
pub fn highwater(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_highwater"));
    command
        .args(args)
        .env_remove("RUST_BACKTRACE")
        .env_remove("RUST_LOG")
        .env_remove("HIGHWATER_BOOTSTRAP")
        .env_remove("HIGHWATER_MQTT")
        .env_remove("HIGHWATER_CLIENT_CONFIG")
        .env_remove("HIGHWATER_PASSWORD")
        .stdin(Stdio::null());
    command
}

/// Runs a command to completion.
pub fn run(args: &[&str]) -> Output {
    highwater(args).output().expect("the binary starts")
}

/// Runs a command with `input` as its standard input.
pub fn run_with_input(args: &[&str], input: &str) -> Output {
    let mut command = highwater(args);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut child = command.spawn().expect("the binary starts");
    let mut stdin = child.stdin.take().expect("it is a pipe");
    stdin
        .write_all(input.as_bytes())
        .expect("it reads its input");
    drop(stdin);
    child.wait_with_output().expect("it ends")
}

/// Runs a command that must succeed, and returns its standard output.
pub fn stdout_of(args: &[&str]) -> String {
    succeeded(args, run(args))
}

/// Asserts that the command succeeded, and returns its standard output.
pub fn succeeded(args: &[&str], output: Output) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{args:?} failed: {stderr}");
    String::from_utf8(output.stdout).expect("it writes text")
}

/// Runs a command, and returns its exit code and standard error.
pub fn failure_of(args: &[&str]) -> (Option<i32>, String) {
    let output = run(args);
    (
        output.status.code(),
        String::from_utf8(output.stderr).expect("it writes text"),
    )
}

/// Waits until `holds` returns true.
pub fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < WAIT_LIMIT, "timed out waiting for {what}");
        thread::sleep(Duration::from_millis(20));
    }
}

/// A running broker; it is killed when dropped.
pub struct Broker {
    child: Child,
    /// The Kafka listener's address; the first broker's if the process runs several.
    pub addr: String,
    /// The Kafka listener address of each broker in the process.
    pub all: Vec<String>,
    /// The address of every client listener in the process.
    listeners: Vec<SocketAddr>,
}

impl Broker {
    /// Starts a broker with its data in `dir`, on a port that the system picks.
    pub fn start(dir: &Path, more: &[&str]) -> Self {
        Self::start_at(dir, "127.0.0.1:0", more)
    }

    /// Starts a broker at `addr`, such as the address of one that has exited.
    pub fn start_at(dir: &Path, addr: &str, more: &[&str]) -> Self {
        Self::start_with_log(dir, addr, more, Stdio::inherit())
    }

    /// Starts a broker whose standard error goes to `log`.
    pub fn start_with_log(dir: &Path, addr: &str, more: &[&str], log: Stdio) -> Self {
        Self::start_at_terminal(dir, addr, more, log, Stdio::null())
    }

    /// Starts a broker with `keys` as its standard input.
    pub fn start_at_terminal(
        dir: &Path,
        addr: &str,
        more: &[&str],
        log: Stdio,
        keys: Stdio,
    ) -> Self {
        let mut command = Self::command(dir, addr, more);
        command.stdin(keys).stderr(log);
        let launched = Self::launch(command, dir);
        launched.unwrap_or_else(|ended| panic!("the broker exited: {ended}"))
    }

    /// Returns the command that starts a broker with its data in `dir`, for [`Broker::launch`].
    pub fn command(dir: &Path, addr: &str, more: &[&str]) -> Command {
        let ready = dir.join("ready.json");
        // A killed broker leaves its ready file behind. Remove it, to wait for the new broker's.
        let _ = fs::remove_file(&ready);
        let (data, ready_arg) = (text(&dir.join("data")), text(&ready));
        let mut args = vec![
            "start",
            "--data-dir",
            &data,
            "--kafka",
            addr,
            "--ready-file",
            &ready_arg,
        ];
        args.extend(more);
        let mut command = highwater(&args);
        command.stdout(Stdio::piped());
        // SAFETY: `signal` is async-signal-safe, so it may be called between fork and exec. Under
        // nohup the broker would otherwise inherit an ignored SIGHUP.
        unsafe {
            command.pre_exec(|| {
                libc::signal(libc::SIGHUP, libc::SIG_DFL);
                Ok(())
            });
        }
        command
    }

    /// Starts a broker and waits until it is ready. Returns the exit status if it exits first.
    pub fn launch(mut command: Command, dir: &Path) -> Result<Self, ExitStatus> {
        let ready = dir.join("ready.json");
        let mut child = command.spawn().expect("the binary starts");
        let began = Instant::now();
        let content = loop {
            if let Ok(content) = fs::read_to_string(&ready) {
                break content;
            }
            if let Some(ended) = child.try_wait().expect("it is our child") {
                return Err(ended);
            }
            assert!(
                began.elapsed() < START_LIMIT,
                "the broker is not ready in time"
            );
            thread::sleep(Duration::from_millis(10));
        };
        let facts: serde_json::Value = serde_json::from_str(&content).expect("it is JSON");
        assert_eq!(
            facts["pid"],
            child.id(),
            "the ready file names another process"
        );
        let text = |value: &serde_json::Value| value.as_str().expect("an address").to_owned();
        let addr = text(&facts["kafka"]);
        let all = facts["brokers"].as_array().expect("a list");
        let all = all.iter().map(text).collect();
        let by_name = facts["listener_brokers"].as_object().expect("a map");
        let listeners = by_name
            .values()
            .flat_map(|each| each.as_array().expect("a list"))
            .map(|each| text(each).parse().expect("an IP address and a port"))
            .collect();
        Ok(Self {
            child,
            addr,
            all,
            listeners,
        })
    }

    /// Returns the broker's process id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Kills the broker with SIGKILL, and returns its standard output.
    pub fn kill(mut self) -> String {
        self.child.kill().expect("it is our child");
        self.wait().1
    }

    /// Like [`Broker::kill`], once the segments in `data` have all that the journal has, so that the
    /// offline tools accept them.
    pub fn kill_when_flushed(self, data: &Path) {
        eventually("the write buffers are flushed", || {
            let disk = highwater_real_runtime::RealDisk::open_read_only(data).expect("it exists");
            highwater_log::needs_replay(&highwater_runtime::Disk::new(disk)) == Ok(false)
        });
        self.kill();
    }

    /// Stops the broker with SIGTERM, and returns its exit code and standard output.
    pub fn stop(self) -> (Option<i32>, String) {
        self.signal(libc::SIGTERM)
    }

    /// Sends a terminating signal, and returns the broker's exit code and standard output.
    pub fn signal(mut self, signal: libc::c_int) -> (Option<i32>, String) {
        self.send(signal);
        self.wait()
    }

    /// Sends a signal.
    pub fn send(&self, signal: libc::c_int) {
        let pid = libc::pid_t::try_from(self.child.id()).expect("a valid pid");
        // SAFETY: `kill` takes no pointers, and the child has not been reaped, so its pid is valid.
        assert_eq!(unsafe { libc::kill(pid, signal) }, 0);
    }

    fn wait(&mut self) -> (Option<i32>, String) {
        use std::io::Read;
        let began = Instant::now();
        while self.child.try_wait().expect("it is our child").is_none() {
            if began.elapsed() > STOP_LIMIT {
                self.child.kill().expect("it is our child");
                panic!("the broker did not exit in time");
            }
            thread::sleep(Duration::from_millis(5));
        }
        // Clients that still retry must not reach another test's broker. A reservation fails only
        // if that broker has taken the port already.
        for addr in &self.listeners {
            let _ = ports::reserve(*addr);
        }
        let mut written = String::new();
        let mut stdout = self.child.stdout.take().expect("it is a pipe");
        stdout.read_to_string(&mut written).expect("it writes text");
        let status = self.child.wait().expect("it is our child");
        (status.code(), written)
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        // After a stop, the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Converts `path` to a command-line argument.
pub fn text(path: &Path) -> String {
    path.to_str().expect("temporary paths are UTF-8").to_owned()
}
