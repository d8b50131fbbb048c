//! A running `consume --group` or `consume --share`.

use std::io;
use std::process::{Child, Stdio};

use super::{eventually, highwater};

/// A member of group `g` that reads topic `t` from the start; it is killed when dropped. Nothing
/// reads its output until it has exited.
pub struct Member(Child);

impl Member {
    pub fn start(bootstrap: &str) -> Self {
        Self::spawn(bootstrap, &["consume", "t", "-g", "g", "--offset", "start"])
    }

    /// Starts a member of a share group, which reads from the group's start offsets.
    pub fn start_shared(bootstrap: &str) -> Self {
        Self::spawn(bootstrap, &["consume", "t", "--share", "g"])
    }

    fn spawn(bootstrap: &str, args: &[&str]) -> Self {
        let mut command = highwater(args);
        command.args(["-b", bootstrap]).stdout(Stdio::piped());
        Self(command.spawn().expect("the binary starts"))
    }

    /// Sends `signal`, asserts a clean exit, and returns the standard output.
    pub fn stop(self, signal: libc::c_int) -> String {
        self.send(signal);
        self.wait(0)
    }

    pub fn send(&self, signal: libc::c_int) {
        let pid = libc::pid_t::try_from(self.0.id()).expect("a valid pid");
        // SAFETY: `kill` takes no pointers, and the child has not been reaped, so its pid is valid.
        assert_eq!(unsafe { libc::kill(pid, signal) }, 0);
    }

    /// Asserts an exit with `code`, and returns the standard output.
    pub fn wait(mut self, code: i32) -> String {
        eventually("the member's exit", || {
            self.0.try_wait().expect("it is our child").is_some()
        });
        assert_eq!(self.0.wait().expect("it has exited").code(), Some(code));
        io::read_to_string(self.0.stdout.take().expect("it is a pipe")).expect("it writes text")
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // After a stop, the process has already exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
