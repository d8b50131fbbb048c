//! The addresses on which a listener of mosquitto accepts clients.

use crate::context::Context;
use crate::lines::Line;
use crate::sections::Section;

const DEFAULT_PORT: u16 = 1883;

/// The port, and one or two `HOST:PORT`. `None` if the listener is not imported.
pub(super) fn of(
    context: &mut Context<'_>,
    section: &Section<'_>,
    is_local_only: bool,
) -> Option<(u16, Vec<String>)> {
    let (listener, bind_address) = (section.get("listener"), section.get("bind_address"));
    let port = match listener.or(section.get("port")) {
        Some(line) => port_of(context, line)?,
        None => DEFAULT_PORT,
    };
    let host_line = listener.or(bind_address);
    let mut host =
        host_line.and_then(|line| line.words().nth(usize::from(line.name == "listener")));
    if let Some(line) = bind_address.filter(|_| section.get("port").is_some()) {
        context.keep(line, "the address of the default listener");
    }
    if let Some(line) = section.get("bind_interface") {
        if line.word() != "lo" {
            context.stop(line, "a listener is bound to an address here. Put the interface's address on the line `listener` instead");
            return None;
        }
        context.keep(line, "a loopback address");
        host = host
            .filter(|host| host.starts_with("127.") || *host == "::1")
            .or(Some("localhost"));
    }
    let domain_line = section.get("socket_domain");
    let domain = domain_line.map(Line::word);
    let has_ipv6 = context.options.has_ipv6;
    let hosts = match (host.or(is_local_only.then_some("localhost")), domain) {
        (Some("localhost"), None) if has_ipv6 => vec!["127.0.0.1", "::1"],
        (Some("localhost"), None | Some("ipv4")) => vec!["127.0.0.1"],
        (Some("localhost"), Some("ipv6")) => vec!["::1"],
        // A listener on all IPv6 addresses also accepts IPv4 here.
        (None, None) if has_ipv6 => vec!["::"],
        (None, None | Some("ipv4")) => vec!["0.0.0.0"],
        (Some(host), None | Some("ipv4" | "ipv6")) if host != "::" => vec![host],
        (_, None | Some("ipv4" | "ipv6")) => {
            let why = "a listener on all IPv6 addresses would also accept IPv4. Name one address, or serve both";
            context.stop(domain_line.or(host_line)?, why);
            return None;
        }
        (_, Some(_)) => {
            context.stop(domain_line?, "the value must be ipv4 or ipv6");
            return None;
        }
    };
    if let Some(line) = domain_line {
        context.keep(line, "the address of its listener");
    }
    let addresses = hosts.into_iter().map(|host| with_port(host, port));
    Some((port, addresses.collect()))
}

fn port_of(context: &mut Context<'_>, line: &Line) -> Option<u16> {
    match line.word().parse() {
        Ok(0) if line.words().count() > 1 => context.omit(
            line,
            "there are no Unix sockets; let its clients use a listener on 127.0.0.1",
        ),
        Ok(0) | Err(_) => context.stop(line, "the port must be from 1 to 65535"),
        Ok(port) => return Some(port),
    }
    None
}

fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}
