//! Tells systemd that the broker is serving, for a service of `Type=notify`. Source: sd_notify(3).

use std::ffi::OsStr;
use std::os::unix::net::UnixDatagram;
use std::{env, io};

use highwater_real_runtime::os;

use super::banner;

/// Reports readiness if a service manager has asked for it. A failure does not stop the broker.
pub(super) fn ready() {
    if let Some(socket) = env::var_os("NOTIFY_SOCKET")
        && let Err(error) = send(&socket, b"READY=1")
    {
        banner::line(&format!(
            "Cannot report readiness to NOTIFY_SOCKET={}: {error}.",
            socket.display()
        ));
    }
}

fn send(socket: &OsStr, state: &[u8]) -> io::Result<()> {
    UnixDatagram::unbound()?.send_to_addr(state, &os::notify_address(socket)?)?;
    Ok(())
}
