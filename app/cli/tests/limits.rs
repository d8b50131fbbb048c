//! A broker under process resource limits.
//!
//! `ulimit`, systemd and containers set these limits. Under any of them, the broker either runs or
//! reports which limit to raise, and it keeps all acknowledged records.

use std::fs::{self, File};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use highwater_real_runtime::os::Resource;

use crate::harness::{Broker, run_with_input, stdout_of};

/// Returns the command for a broker whose standard error goes to the file `log` in `dir`.
fn command(dir: &Path) -> Command {
    let mut command = Broker::command(dir, "127.0.0.1:0", &[]);
    command.stderr(File::create(dir.join("log")).expect("it can be created"));
    command
}

fn log_of(dir: &Path) -> String {
    fs::read_to_string(dir.join("log")).expect("it was created")
}

/// Sets the soft and hard limit of `resource` for the process that `command` starts.
pub fn limit(command: &mut Command, resource: Resource, to: u64) {
    let limit = libc::rlimit {
        rlim_cur: to,
        rlim_max: to,
    };
    // SAFETY: a single system call, which is safe between fork and exec.
    unsafe {
        command.pre_exec(move || match libc::setrlimit(resource, &raw const limit) {
            0 => Ok(()),
            _ => Err(std::io::Error::last_os_error()),
        });
    }
}

#[test]
fn startup_with_too_few_file_descriptors_names_the_limit_to_raise() {
    let mut refused = 0;
    // From the lowest limit at which the dynamic linker can load its libraries, up to one that
    // suffices on a machine with few cores.
    for files in (6..48).step_by(2) {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut command = command(dir.path());
        limit(&mut command, libc::RLIMIT_NOFILE, files);
        match Broker::launch(command, dir.path()) {
            Ok(broker) => assert_eq!(broker.stop().0, Some(0), "{files} files"),
            Err(ended) => {
                let said = log_of(dir.path());
                assert_eq!(ended.code(), Some(1), "{files} files: {said}");
                let last = said.lines().last().unwrap_or_default();
                assert!(
                    last.starts_with("highwater: ") && last.contains("`ulimit -n`, LimitNOFILE"),
                    "{files} files: {said}"
                );
                refused += 1;
            }
        }
    }
    assert!(refused > 0, "no limit was too low");
}

#[test]
fn hitting_the_file_size_limit_loses_no_acknowledged_record() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mut limited = command(dir.path());
    limit(&mut limited, libc::RLIMIT_FSIZE, 64 << 10);
    let broker = Broker::launch(limited, dir.path()).expect("it serves");
    let (b, large) = (broker.addr.as_str(), "x".repeat(100 << 10));
    let produce = |line: &str, b: &str, tries_s: &str| {
        let args = ["produce", "t", "-b", b, "--delivery-timeout", tries_s];
        run_with_input(&args, line).status.success()
    };
    assert!(produce("before", b, "60"));
    assert!(
        !produce(&large, b, "1"),
        "a batch over the limit was accepted"
    );
    // The partition recovers automatically, and accepts smaller batches again.
    assert!(produce("after", b, "60"));
    assert_eq!(broker.stop().0, Some(0));
    let said = log_of(dir.path());
    assert!(said.contains("`ulimit -f`, LimitFSIZE"), "{said}");

    let broker = Broker::start(dir.path(), &[]);
    let b = broker.addr.as_str();
    assert!(produce(&large, b, "60"), "the limit is gone");
    let read = stdout_of(&["consume", "t", "--offset", "start", "-e", "-b", b]);
    assert_eq!(read, format!("before\nafter\n{large}\n"));
}
