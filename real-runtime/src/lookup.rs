//! Host name resolution that does not block a core.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::thread;

use tokio::sync::oneshot;

/// Resolves `addr`, a host name or IP address with a port. Each lookup spawns its own thread,
/// because tokio's blocking pool panics when it cannot spawn one.
pub(crate) async fn lookup(addr: &str) -> io::Result<Vec<SocketAddr>> {
    if let Ok(addr) = addr.parse() {
        return Ok(vec![addr]);
    }
    let (tell, reported) = oneshot::channel();
    let name = addr.to_owned();
    let find = move || {
        let found = name.to_socket_addrs().map(Iterator::collect);
        // The caller may have given up.
        let _ = tell.send(found);
    };
    let thread = thread::Builder::new().name("highwater-lookup".to_owned());
    // Spawning fails when a resource limit is reached. Report that as ENOMEM, because the original
    // EAGAIN ("would block") means something else for sockets.
    let started = thread.spawn(find);
    started.map_err(|_| io::Error::from_raw_os_error(libc::ENOMEM))?;
    reported
        .await
        .unwrap_or_else(|_| Err(io::Error::other("the lookup ended early")))
}
