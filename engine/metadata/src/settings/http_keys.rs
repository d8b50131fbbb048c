//! The settings of the HTTP listener. All are static, because it serves before the metadata is open.

use super::key::{Key, bool, key};
use super::kind::{Kind, items};
use super::layers::Layers;
use super::statics::StaticSettings;

/// Sorted by name.
pub(super) static HTTP_KEYS: &[Key] = &[
    key("console.mode", Kind::Choice { supported: &["off", "read", "write", "admin", "auto"] }, Some("auto"), "What users may do in the console and its JSON API, in addition to the limits of their ACLs. `read` rejects every change. `write` also allows publishing, and `admin` also administration. `off` leaves only the metrics and the health checks. `auto` means `admin` for authenticated users, and for clients on loopback if no listener has a login. For everyone else it means `write`.").at_start(),
    key("http.allowed.hosts", Kind::List, None, "Additional host names under which clients without a password or token may reach the broker over HTTP, or over a WebSocket from a web page. Other names are rejected, to prevent DNS rebinding. `*` allows all names. IP addresses, `localhost`, the machine's host name and the hosts of the listeners are always allowed. So are names that end in `.local`, `.home.arpa` or `.internal`, except on connections over loopback.").at_start(),
    key("http.listeners", Kind::Listeners, None, "The listeners for the console, the metrics and the health checks; the default name is `HTTP`, and `HTTPS` has TLS. Port 0 picks a free port. If neither this nor `listeners` is set, the broker serves HTTP on 127.0.0.1:9640 when that port is free.").at_start(),
    key("http.metrics.anonymous", bool(), Some("false"), "Whether `/metrics` is served without a login and without DESCRIBE on the cluster. The metrics name topics and groups.").at_start(),
];

/// `console.mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsoleMode {
    /// Neither the console nor its API is served.
    Off,
    /// The API changes nothing.
    Read,
    /// Users can also publish records.
    Write,
    /// Users can also administer the cluster.
    Admin,
    /// `Admin` or `Write`, depending on the client.
    Auto,
}

impl ConsoleMode {
    /// The value of the setting.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Read => "read",
            Self::Write => "write",
            Self::Admin => "admin",
            Self::Auto => "auto",
        }
    }
}

/// The settings that apply to all HTTP listeners.
#[derive(Clone, Debug)]
pub struct HttpSettings {
    /// `console.mode`.
    pub console_mode: ConsoleMode,
    /// `http.allowed.hosts`; see [`super::HostNames`].
    pub(super) allowed_hosts: Vec<String>,
    /// `http.metrics.anonymous`.
    pub has_anonymous_metrics: bool,
}

impl StaticSettings {
    /// The effective settings of the HTTP listeners.
    #[must_use]
    pub fn http_settings(&self) -> HttpSettings {
        let layers = Layers::of_statics(self);
        let text = |name| {
            layers
                .broker_value(name)
                .map_or(String::new(), |setting| setting.value)
        };
        let hosts = text("http.allowed.hosts");
        HttpSettings {
            console_mode: match &*text("console.mode") {
                "off" => ConsoleMode::Off,
                "read" => ConsoleMode::Read,
                "write" => ConsoleMode::Write,
                "admin" => ConsoleMode::Admin,
                _ => ConsoleMode::Auto,
            },
            allowed_hosts: items(&hosts).map(str::to_owned).collect(),
            has_anonymous_metrics: text("http.metrics.anonymous") == "true",
        }
    }
}
