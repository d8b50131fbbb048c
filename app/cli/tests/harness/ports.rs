//! Port reservations, so that concurrent tests never reach each other's brokers.
//!
//! A reservation is a socket that is bound but never listens. Until this process exits, the system
//! gives its port to no other socket. A broker can still bind the port, because it sets
//! `SO_REUSEADDR`. While none does, connections are refused.

use std::io;
use std::net::SocketAddr;

use socket2::{Domain, Socket, Type};

/// Returns loopback addresses with reserved ports.
pub fn reserved_addresses<const N: usize>() -> [String; N] {
    let any_port = SocketAddr::from(([127, 0, 0, 1], 0));
    [(); N].map(|()| reserve(any_port).expect("a free port").to_string())
}

/// Returns the first of `count` loopback addresses with consecutive reserved ports, for `--nodes`.
pub fn reserved_range(count: u16) -> String {
    let loopback = |port| SocketAddr::from(([127, 0, 0, 1], port));
    // Without `SO_REUSEADDR`, binding also fails on the reservation of another test.
    let is_free = |port| {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None);
        socket
            .and_then(|it| it.bind(&loopback(port).into()))
            .is_ok()
    };
    loop {
        let first = reserve(loopback(0)).expect("a free port");
        let mut others = (1..count).map(|at| first.port().saturating_add(at));
        if others.all(|port| is_free(port) && reserve(loopback(port)).is_ok()) {
            return first.to_string();
        }
    }
}

/// Reserves `addr`, and returns it with the port that the system picked if its port is 0.
///
/// # Errors
/// If a socket listens at `addr`.
pub(super) fn reserve(addr: SocketAddr) -> io::Result<SocketAddr> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&addr.into())?;
    let bound = socket.local_addr()?.as_socket();
    std::mem::forget(socket);
    Ok(bound.expect("it is an IP address"))
}
