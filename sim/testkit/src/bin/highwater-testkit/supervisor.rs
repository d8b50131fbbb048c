//! The parent process of a command of `run`. The protocol is described in `run/process.rs`.
//!
//! On Linux it is a child subreaper, so even a daemon remains its descendant. On other systems it
//! reaches only the command's process group.
#![allow(unsafe_code, reason = "std has no prctl, wait or kill")]

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::fd::AsFd;
use std::os::unix::process::CommandExt;
use std::process::{self, Command, Stdio};
use std::thread;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Returns when the command and all its descendants have exited.
pub(crate) fn supervise(command: &[String]) -> io::Result<()> {
    let mut kit = File::from(io::stdin().as_fd().try_clone_to_owned()?);
    #[cfg(target_os = "linux")]
    // SAFETY: this option takes one integer.
    unsafe {
        libc::prctl(libc::PR_SET_CHILD_SUBREAPER, libc::c_ulong::from(true));
    }
    let child = Command::new(&command[0])
        .args(&command[1..])
        .stdin(Stdio::null())
        .process_group(0)
        .spawn();
    let leader = match child {
        Ok(child) => child.id() as i32,
        Err(error) => {
            return kit.write_all(&error.raw_os_error().unwrap_or(libc::EINVAL).to_be_bytes());
        }
    };
    // If the kit has gone, the command must still be killed.
    let _ = kit.write_all(&[0; 4]);
    thread::Builder::new()
        .name("signals".to_owned())
        .spawn(move || {
            while io::stdin().read_exact(&mut [0]).is_ok() {
                signal_all(leader, libc::SIGTERM);
            }
            // A kill aims at a moment, and listing the processes takes milliseconds.
            kill(-leader, libc::SIGKILL);
            // A process may fork between the listing and the signal.
            loop {
                signal_all(leader, libc::SIGKILL);
                thread::sleep(POLL_INTERVAL);
            }
        })?;
    let mut status = 0;
    // SAFETY: `status` is valid for writes.
    while let pid @ 1.. = unsafe { libc::wait(&raw mut status) } {
        if pid == leader {
            let _ = kit.write_all(&status.to_be_bytes());
        }
    }
    while kill(-leader, 0) {
        thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

fn signal_all(leader: i32, signal: i32) {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut others =
        Vec::from_iter(entries.filter_map(|it| Stat::read(it.file_name().to_str()?.parse().ok()?)));
    kill(-leader, signal);
    let mut parents = vec![process::id() as i32];
    while let Some(parent) = parents.pop() {
        for child in others.extract_if(.., |it| it.parent == parent) {
            parents.push(child.pid);
            if child.group != leader {
                kill(child.pid, signal);
            }
        }
    }
}

fn kill(pid: i32, signal: i32) -> bool {
    // SAFETY: the call takes no pointers.
    unsafe { libc::kill(pid, signal) == 0 }
}

struct Stat {
    pid: i32,
    parent: i32,
    group: i32,
}

impl Stat {
    /// Source: `proc_pid_stat(5)`.
    fn read(pid: i32) -> Option<Self> {
        let bytes = fs::read(format!("/proc/{pid}/stat")).ok()?;
        let text = String::from_utf8_lossy(&bytes);
        let mut fields = text.rsplit_once(") ")?.1.split(' ').skip(1);
        Some(Self {
            pid,
            parent: fields.next()?.parse().ok()?,
            group: fields.next()?.parse().ok()?,
        })
    }
}
