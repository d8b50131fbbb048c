//! Finds listeners that cannot be bound together, with which the broker would not start.

use crate::context::Context;
use crate::report::Outcome;

/// The settings with listeners, each with the way to move them.
const LISTS: [(&str, &str); 4] = [
    ("mqtt.listeners", "Change the port of one"),
    ("mqtt.websocket.listeners", "Change the port of one"),
    ("listeners", "Choose another port with --kafka HOST:PORT"),
    (
        "http.listeners",
        "Choose another port with --http HOST:PORT",
    ),
];

/// Stops the import if two listeners of the final settings need the same port.
pub(crate) fn check(context: &mut Context<'_>) {
    let mut earlier = Vec::new();
    for (key, advice) in LISTS {
        let lists = context.settings.get(key).into_iter();
        for listener in lists.flat_map(|list| list.split(',')).map(str::trim) {
            let Some((host, port)) = host_and_port(listener) else {
                continue;
            };
            let conflict = earlier.iter().find(|&&(_, other_host, other_port)| {
                port == other_port && (covers(host, other_host) || covers(other_host, host))
            });
            if let Some((other, ..)) = conflict {
                let why = format!("{listener} needs the same port as {other}. {advice}");
                context.report.add(key, Outcome::Stops, why);
            }
            earlier.push((listener, host, port));
        }
    }
}

/// `None` for port 0, and for an invalid listener, which the validation of the settings reports.
fn host_and_port(listener: &str) -> Option<(&str, u16)> {
    let (host, port) = listener.split_once("://")?.1.rsplit_once(':')?;
    let host = match host {
        "localhost" => "127.0.0.1",
        "" => "0.0.0.0",
        _ => host,
    };
    Some((host, port.parse().ok().filter(|port| *port != 0)?))
}

/// Whether a listener on `host` accepts the connections to `other`.
fn covers(host: &str, other: &str) -> bool {
    host == other || host == "[::]" || host == "0.0.0.0" && !other.starts_with('[')
}
