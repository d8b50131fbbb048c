//! What an import rejects, and what it leaves when it is interrupted.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};

use super::kafka_dir::{create, write_log};
use super::{dump, import, import_command};
use crate::harness::{eventually, failure_of, text};

/// Starts an import into `root/out`, and returns when it has imported one of three partitions. It
/// then blocks on its standard output, which the faults of the second one fill.
fn blocked_import(root: &Path) -> (PathBuf, Child) {
    let dir = create(root, "kafka", "c");
    for partition in ["t-0", "t-1", "t-2"] {
        write_log(&dir, partition, &[(0, "one")]);
    }
    for number in 0..1_000 {
        fs::write(dir.join(format!("t-1/x{number:0200}")), "").expect("it is writable");
    }
    let mut command = import_command(&[&dir], &root.join("out"), &[]);
    let child = command.stdout(Stdio::piped()).spawn();
    let mut child = child.expect("the binary starts");
    let stdout = child.stdout.as_mut().expect("it is a pipe");
    stdout.read_exact(&mut [0; 4096]).expect("it prints faults");
    (dir, child)
}

#[test]
fn a_killed_import_is_not_served_and_a_rerun_completes_it() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let ((dir, mut child), out) = (blocked_import(root.path()), root.path().join("out"));
    import(&[&dir], &out, &[]).assert(1, "another import is using");
    child.kill().expect("it is our child");
    child.wait().expect("it is our child");
    assert!(out.join("import.tmp/t-0").exists() && !out.join("t-0").exists());
    let (code, message) = failure_of(&["start", "--kafka", "127.0.0.1:0", "-d", &text(&out)]);
    assert!(
        code != Some(0) && message.contains("import.tmp"),
        "{message}"
    );

    import(&[&dir], &out, &[]).assert(0, "3 partitions");
    let lines = dump(&out);
    assert_eq!(lines.iter().filter(|it| it["kind"] == "record").count(), 3);
    assert!(!out.join("import.tmp").exists());
}

#[test]
fn an_interrupted_import_removes_what_it_wrote() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (_, mut child) = blocked_import(root.path());
    let mut stdout = child.stdout.take().expect("it is a pipe");
    // SAFETY: `kill` takes no pointers, and the child has not been reaped, so its pid is valid.
    assert_eq!(unsafe { libc::kill(child.id() as i32, libc::SIGINT) }, 0);
    eventually("the signal to be handled", || {
        let threads = fs::read_dir(format!("/proc/{}/task", child.id())).expect("it runs");
        threads.flatten().all(|thread| {
            let status = fs::read_to_string(thread.path().join("status")).unwrap_or_default();
            status.contains("ShdPnd:\t0000000000000000") && status.contains("State:\tS")
        })
    });
    io::copy(&mut stdout, &mut io::sink()).expect("it is a pipe");
    assert_eq!(child.wait().expect("it is our child").code(), Some(1));
    assert!(!root.path().join("out").exists());
}

#[test]
fn an_unsuitable_data_directory_is_rejected_and_left_as_it_is() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (dir, link) = (create(root.path(), "kafka", "c"), root.path().join("link"));
    std::os::unix::fs::symlink(&dir, &link).expect("it is writable");
    for inside in [link.join("new/out"), root.path().join("none/../kafka")] {
        import(&[&dir], &inside, &[]).assert(2, "is inside Kafka's directory");
    }
    assert!(!dir.join("new").exists());
    import(&[&dir], root.path(), &[]).assert(2, "is not empty");
    let out = root.path().join("out");
    import(&[&dir], &out, &[]).assert(0, "0 partitions");
    import(&[&dir], &out, &[]).assert(2, "is not empty");
    assert!(out.join("highwater.meta").exists());
}

#[test]
fn the_directory_of_a_running_kafka_is_rejected() {
    let root = tempfile::tempdir().expect("a temporary directory");
    let (dir, out) = (create(root.path(), "kafka", "c"), root.path().join("out"));
    let lock = File::create(dir.join(".lock")).expect("it is writable");
    // SAFETY: the descriptor is open. Like Java's `FileChannel.tryLock`, this is a POSIX lock.
    assert_eq!(
        unsafe { libc::lockf(lock.as_raw_fd(), libc::F_TLOCK, 0) },
        0
    );
    import(&[&dir], &out, &[]).assert(1, "a running Kafka broker has locked");
    drop(lock);
    import(&[&dir], &out, &[]).assert(0, "Imported");
}
