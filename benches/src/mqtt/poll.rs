//! Waits until one of a few connections is readable, with poll(2).

use std::io;
use std::os::fd::AsRawFd;
use std::time::Duration;

use super::client::Client;
use crate::LoadError;

/// A fixed set of connections. A wait costs time proportional to their number.
#[derive(Debug)]
pub struct Poll {
    sockets: Vec<libc::pollfd>,
}

impl Poll {
    /// Watches `clients`, which must stay open while this value is in use.
    pub fn new<'a>(clients: impl IntoIterator<Item = &'a Client>) -> Self {
        let socket = |client: &Client| libc::pollfd {
            fd: client.as_raw_fd(),
            events: libc::POLLIN,
            revents: 0,
        };
        Self {
            sockets: clients.into_iter().map(socket).collect(),
        }
    }

    /// Returns the indexes of the connections that are readable or closed, at least one.
    ///
    /// # Errors
    /// [`LoadError::TooLate`] if there is none within `limit`.
    pub fn wait(&mut self, limit: Duration) -> Result<impl Iterator<Item = usize>, LoadError> {
        let during = "wait for an MQTT packet";
        let limit_ms = i32::try_from(limit.as_millis()).unwrap_or(i32::MAX);
        let count = self.sockets.len() as libc::nfds_t;
        // SAFETY: the pointer and the count describe `self.sockets`.
        match unsafe { libc::poll(self.sockets.as_mut_ptr(), count, limit_ms) } {
            ..0 => Err(LoadError::io(during)(io::Error::last_os_error())),
            0 => Err(LoadError::TooLate {
                during,
                seconds: limit.as_secs(),
            }),
            _ => Ok((0..self.sockets.len()).filter(|at| self.sockets[*at].revents != 0)),
        }
    }
}
