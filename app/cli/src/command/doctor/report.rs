//! The hops that `doctor` has checked, and their output as text or JSON.

use std::fmt::{self, Write as _};
use std::io::Write;
use std::time::Duration;

use serde_json::{Value, json};

use crate::command::failure::{Failure, exit};
use crate::command::output::{self, Output};
use crate::command::terminal::{self, Colours, Style, WIDTH, printable, wrap};

/// What a section checks.
#[derive(Clone, Copy)]
pub enum Role {
    /// An address that the user gave.
    Bootstrap,
    /// The address that the broker with this id advertises.
    Broker(i32),
    /// The controller, the leaders and the group coordinator.
    Cluster,
    /// The MQTT listener.
    Mqtt,
}

/// The result of a hop.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Ok,
    /// The hop was not checked.
    Skipped,
    /// This client works, but others may not.
    Warning,
    Failed,
}

/// The likely cause of a failure or a warning. `docs/users/cli.md` describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    UnknownHost,
    Refused,
    Unreachable,
    NoResponse,
    Closed,
    WrongProtocol,
    TlsRequired,
    TlsNotServed,
    TlsRejected,
    LoginRequired,
    LoginFailed,
    RequestFailed,
    AdvertisedLoopback,
    AdvertisedWildcard,
    AdvertisedHost,
    AdvertisedPort,
    SharedAddress,
    WrongBroker,
    WrongCluster,
    WrongListener,
    NoController,
    NoLeader,
    Unhealthy,
    HealthWarning,
    NoCoordinator,
}

impl Cause {
    /// The name in the JSON output, and the exit code.
    fn describe(self) -> (&'static str, u8) {
        use exit::{FAILED, NO_CONNECTION, NOT_AUTHORISED, TIMED_OUT};
        match self {
            Self::UnknownHost => ("unknown-host", NO_CONNECTION),
            Self::Refused => ("refused", NO_CONNECTION),
            Self::Unreachable => ("unreachable", NO_CONNECTION),
            Self::NoResponse => ("no-response", TIMED_OUT),
            Self::Closed => ("closed", NO_CONNECTION),
            Self::WrongProtocol => ("wrong-protocol", NO_CONNECTION),
            Self::TlsRequired => ("tls-required", NO_CONNECTION),
            Self::TlsNotServed => ("tls-not-served", NO_CONNECTION),
            Self::TlsRejected => ("tls-rejected", NO_CONNECTION),
            Self::LoginRequired => ("login-required", NOT_AUTHORISED),
            Self::LoginFailed => ("login-failed", NOT_AUTHORISED),
            Self::RequestFailed => ("request-failed", FAILED),
            Self::AdvertisedLoopback => ("advertised-loopback", NO_CONNECTION),
            Self::AdvertisedWildcard => ("advertised-wildcard", NO_CONNECTION),
            Self::AdvertisedHost => ("advertised-host", NO_CONNECTION),
            Self::AdvertisedPort => ("advertised-port", NO_CONNECTION),
            Self::SharedAddress => ("shared-address", NO_CONNECTION),
            Self::WrongBroker => ("wrong-broker", NO_CONNECTION),
            Self::WrongCluster => ("wrong-cluster", NO_CONNECTION),
            Self::WrongListener => ("wrong-listener", NO_CONNECTION),
            Self::NoController => ("no-controller", FAILED),
            Self::NoLeader => ("no-leader", FAILED),
            Self::Unhealthy => ("unhealthy", FAILED),
            Self::HealthWarning => ("health-warning", FAILED),
            Self::NoCoordinator => ("no-coordinator", FAILED),
        }
    }
}

/// A cause, with sentences that explain it and say what to change.
pub type Problem = (Cause, String);

/// One step of a client.
pub struct Hop {
    pub name: &'static str,
    pub status: Status,
    pub elapsed: Duration,
    /// What was observed.
    pub detail: String,
    pub problem: Option<Problem>,
}

impl Hop {
    /// Marks the hop as broken.
    pub fn fail(&mut self, problem: Problem) {
        (self.status, self.problem) = (Status::Failed, Some(problem));
    }

    /// Marks the hop as working, with a problem for other clients.
    pub fn warn(&mut self, problem: Problem) {
        (self.status, self.problem) = (Status::Warning, Some(problem));
    }
}

/// The hops of one address, in the order of a client.
pub struct Section {
    pub role: Role,
    pub addr: String,
    pub hops: Vec<Hop>,
}

impl Section {
    /// A section without hops.
    pub fn new(role: Role, addr: &str) -> Self {
        let (addr, hops) = (addr.to_owned(), Vec::new());
        Self { role, addr, hops }
    }

    /// Adds a working hop, whose status the caller may change.
    pub fn add(&mut self, name: &'static str, elapsed: Duration, detail: String) -> &mut Hop {
        self.hops.push(Hop {
            name,
            status: Status::Ok,
            elapsed,
            detail,
            problem: None,
        });
        self.hops.last_mut().expect("pushed above")
    }
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addr = printable(&self.addr);
        match self.role {
            Role::Bootstrap => write!(f, "bootstrap {addr}"),
            Role::Broker(id) => write!(f, "broker {id}, advertised as {addr}"),
            Role::Cluster => write!(f, "cluster, as seen by {addr}"),
            Role::Mqtt => write!(f, "MQTT {addr}"),
        }
    }
}

impl Status {
    /// The name in the JSON output, the label in the text, and its style.
    fn describe(self) -> (&'static str, &'static str, Style) {
        match self {
            Self::Ok => ("ok", "ok  ", Style::Green),
            Self::Skipped => ("skipped", "skip", Style::Dim),
            Self::Warning => ("warning", "WARN", Style::Yellow),
            Self::Failed => ("failed", "FAIL", Style::Red),
        }
    }
}

/// A hop that has a problem.
type Finding<'a> = (&'a Section, &'a Hop, &'a Problem);

/// Writes the report.
///
/// # Errors
/// A silent [`Failure`] with the exit code of the first broken hop.
pub fn print(sections: &[Section], format: Output) -> Result<(), Failure> {
    let mut findings: Vec<Finding<'_>> = Vec::new();
    for status in [Status::Failed, Status::Warning] {
        for section in sections {
            let hops = section.hops.iter().filter(|hop| hop.status == status);
            findings.extend(hops.filter_map(|hop| Some((section, hop, hop.problem.as_ref()?))));
        }
    }
    let broken = findings.first().filter(|it| it.1.status == Status::Failed);
    match format {
        Output::Json => output::print_json(&to_json(sections, &findings, broken.is_none()))?,
        Output::Table => {
            let text = to_text(sections, &findings, broken.is_none());
            terminal::raw_stdout().write_all(text.as_bytes())?;
        }
    }
    match broken {
        Some((_, _, (cause, _))) => Err(Failure::silent(cause.describe().1)),
        None => Ok(()),
    }
}

fn to_text(sections: &[Section], findings: &[Finding<'_>], is_ok: bool) -> String {
    let (colours, mut text) = (Colours::detect(), String::new());
    for section in sections {
        let _ = writeln!(text, "{}", colours.apply(Style::Bold, &section.to_string()));
        for hop in &section.hops {
            let (_, label, style) = hop.status.describe();
            let time = format!("{:7.1} ms", hop.elapsed.as_secs_f64() * 1e3);
            let (label, time) = (
                colours.apply(style, label),
                colours.apply(Style::Dim, &time),
            );
            let detail = printable(&hop.detail);
            let _ = writeln!(text, "  {label}  {:11} {time}  {detail}", hop.name);
        }
    }
    for (section, hop, (_, advice)) in findings {
        let kind = match hop.status {
            Status::Failed => "Broken:",
            _ => "Warning:",
        };
        let kind = colours.apply(hop.status.describe().2, kind);
        let _ = writeln!(text, "\n{kind} {} of {section}", hop.name);
        for line in wrap(&printable(advice), WIDTH - 2) {
            let _ = writeln!(text, "  {line}");
        }
    }
    if is_ok {
        let verdict = "No hop is broken: a client on this machine can reach every live broker.";
        let _ = writeln!(text, "\n{}", colours.apply(Style::Green, verdict));
    }
    text
}

fn to_json(sections: &[Section], findings: &[Finding<'_>], is_ok: bool) -> Value {
    let hop_json = |section: &Section, hop: &Hop| {
        let (target, broker) = match section.role {
            Role::Bootstrap => ("bootstrap", None),
            Role::Broker(id) => ("broker", Some(id)),
            Role::Cluster => ("cluster", None),
            Role::Mqtt => ("mqtt", None),
        };
        json!({
            "target": target,
            "broker": broker,
            "address": section.addr,
            "hop": hop.name,
            "status": hop.status.describe().0,
            "ms": hop.elapsed.as_micros() as f64 / 1e3,
            "detail": hop.detail,
        })
    };
    let mut hops = Vec::new();
    for section in sections {
        hops.extend(section.hops.iter().map(|hop| hop_json(section, hop)));
    }
    let problems = findings.iter().map(|(section, hop, (cause, advice))| {
        let mut json = hop_json(section, hop);
        (json["cause"], json["advice"]) = (json!(cause.describe().0), json!(advice));
        json
    });
    json!({"ok": is_ok, "hops": hops, "problems": problems.collect::<Value>()})
}
