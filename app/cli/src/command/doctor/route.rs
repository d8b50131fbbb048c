//! The hops to one address: DNS, TCP, TLS, ApiVersions, login and Metadata.

use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{io, thread};

use highwater_client::kafka::{ClientError, Connection, Overview};
use highwater_client::login::{
    DialError, LoginError, Sasl, Stream, connect_socket, host, is_timeout, reason,
};
use highwater_real_runtime::time::rfc3339;
use x509_cert::Certificate;
use x509_cert::der::Decode;

use super::Options;
use super::identify::{Protocol, identify};
use super::report::{Cause, Problem, Role, Section, Status};
use crate::command::output::count;

/// Follows one address. Each step records its hop, and returns `None` if the hop is broken.
pub struct Route<'a> {
    pub section: Section,
    pub options: &'a Options,
    /// What DNS returned.
    pub resolved: Vec<SocketAddr>,
    /// The address that accepted the connection.
    pub peer: Option<SocketAddr>,
    expected: Protocol,
}

/// How a peer failed to respond to the first request.
#[derive(Clone, Copy)]
pub enum Symptom {
    Silent,
    Closed,
    Garbled,
}

impl<'a> Route<'a> {
    /// Prepares to follow `addr`, which should serve `expected`.
    pub fn new(role: Role, addr: &str, expected: Protocol, options: &'a Options) -> Self {
        Self {
            section: Section::new(role, addr),
            options,
            resolved: Vec::new(),
            peer: None,
            expected,
        }
    }

    /// Checks DNS, TCP and TLS.
    pub fn dial(&mut self) -> Option<Stream> {
        self.resolve()?;
        let tcp = self.connect()?;
        self.secure(tcp)
    }

    /// Checks all hops up to Metadata.
    pub fn reach_broker(&mut self, with_topics: bool) -> Option<(Connection, Overview)> {
        let (stream, addr) = (self.dial()?, self.section.addr.clone());
        let Options { login, timeout } = self.options;
        let mut connection = Connection::over(addr, stream, login, *timeout);

        let began = Instant::now();
        let symptom = match connection.negotiate_versions() {
            Err(ClientError::TimedOut { .. }) => Symptom::Silent,
            Err(ClientError::Broken { .. }) => Symptom::Closed,
            Err(ClientError::Malformed { .. }) => Symptom::Garbled,
            result => {
                let api_count = self.require("ApiVersions", began, result)?;
                let detail = format!("a Kafka broker with {api_count} APIs");
                self.section.add("ApiVersions", began.elapsed(), detail);
                return self.log_in(connection, with_topics);
            }
        };
        self.fail_first_request("ApiVersions", began, symptom, true);
        None
    }

    fn log_in(
        &mut self,
        mut connection: Connection,
        with_topics: bool,
    ) -> Option<(Connection, Overview)> {
        if let Some(sasl) = &self.options.login.sasl {
            let began = Instant::now();
            self.require("login", began, connection.authenticate_if_due())?;
            self.section.add("login", began.elapsed(), identity(sasl));
        }
        let began = Instant::now();
        let result = connection.overview(with_topics);
        let hop = match result {
            Err(ClientError::Login(_)) => "login",
            _ => "Metadata",
        };
        let overview = self.require(hop, began, result)?;
        let brokers = count(overview.cluster.brokers.len() as u64, "broker");
        let detail = format!("cluster {}, {brokers}", overview.cluster_id);
        self.section.add(hop, began.elapsed(), detail);
        Some((connection, overview))
    }

    /// Returns the value of `result`, or records its error as the broken hop `name`.
    pub fn require<T>(
        &mut self,
        name: &'static str,
        began: Instant,
        result: Result<T, ClientError>,
    ) -> Option<T> {
        let record = |error| self.fail_request(name, began, &error);
        result.map_err(record).ok()
    }

    fn fail_request(&mut self, name: &'static str, began: Instant, error: &ClientError) {
        let (detail, problem) = match error {
            ClientError::Login(error) => explain_login(error),
            ClientError::UnsupportedVersion { .. } if name == "Metadata" => {
                let advice = "This listener serves no Metadata, so it is probably the listener of \
                              a KRaft controller. Use the port of a broker's listener.";
                ("not served", (Cause::WrongProtocol, advice.to_owned()))
            }
            ClientError::TimedOut { .. } => ("no response", self.no_response()),
            _ => (
                "the request failed",
                (Cause::RequestFailed, sentence(error)),
            ),
        };
        let hop = self.section.add(name, began.elapsed(), detail.to_owned());
        hop.fail(problem);
    }

    fn resolve(&mut self) -> Option<()> {
        let (addr, began) = (self.section.addr.clone(), Instant::now());
        let host = host(&addr).to_owned();
        let lookup = move || addr.to_socket_addrs().map(Vec::from_iter);
        let why = match within(self.options.timeout, lookup) {
            Some(Ok(found)) if !found.is_empty() => {
                let ips: Vec<String> = found.iter().map(|it| it.ip().to_string()).collect();
                if ips != [&host[..]] {
                    let detail = format!("{host} is {}", ips.join(", "));
                    self.section.add("DNS", began.elapsed(), detail);
                } else {
                    let detail = "an IP address needs no lookup".to_owned();
                    self.section.add("DNS", began.elapsed(), detail).status = Status::Skipped;
                }
                self.resolved = found;
                return Some(());
            }
            Some(_) => format!("{host} does not resolve"),
            None => format!("no response for {host}"),
        };
        let advice = format!(
            "This machine cannot resolve {host}. Check the spelling and the DNS server. The name \
             of a container or a Kubernetes service resolves only inside its network."
        );
        let hop = self.section.add("DNS", began.elapsed(), why);
        hop.fail((Cause::UnknownHost, advice));
        None
    }

    /// Connects to all resolved addresses in parallel, and keeps the first that works.
    fn connect(&mut self) -> Option<TcpStream> {
        let timeout = self.options.timeout;
        let attempts: Vec<_> = thread::scope(|scope| {
            let attempts = self.resolved.iter().map(|peer| {
                scope.spawn(move || {
                    let began = Instant::now();
                    (*peer, connect_socket(peer, timeout), began.elapsed())
                })
            });
            let attempts = attempts.collect::<Vec<_>>().into_iter();
            attempts
                .map(|it| it.join().expect("a panic aborts"))
                .collect()
        });
        let is_reachable = attempts.iter().any(|(_, result, _)| result.is_ok());
        let mut first = None;
        for (peer, result, elapsed) in attempts {
            let error = match result {
                Ok(tcp) => {
                    self.section
                        .add("TCP", elapsed, format!("connected to {peer}"));
                    self.peer.get_or_insert(peer);
                    first.get_or_insert(tcp);
                    continue;
                }
                Err(error) => error,
            };
            let hop = self
                .section
                .add("TCP", elapsed, format!("{peer}: {}", reason(&error)));
            let (cause, advice) = explain_connect(peer, &error);
            hop.status = if is_reachable {
                Status::Warning
            } else {
                Status::Failed
            };
            hop.problem = Some(if is_reachable {
                (
                    cause,
                    format!(
                        "The name also resolves to {}, where the broker is not reachable. Most \
                         clients try the next address; give the others an IP address.",
                        peer.ip()
                    ),
                )
            } else {
                (cause, advice)
            });
        }
        // One explanation is enough for a name whose addresses all fail.
        let failed = self.section.hops.iter_mut();
        let failed = failed.filter(|hop| hop.status == Status::Failed);
        failed.rev().skip(1).for_each(|hop| hop.problem = None);
        first
    }

    fn secure(&mut self, tcp: TcpStream) -> Option<Stream> {
        let began = Instant::now();
        let symptom = match Stream::over(tcp, &self.section.addr, self.options.login.tls.as_ref()) {
            Ok(stream) => {
                if let Some(certificate) = stream.peer_certificate() {
                    self.section
                        .add("TLS", began.elapsed(), validity(certificate));
                }
                return Some(stream);
            }
            Err(DialError::Login(error)) => {
                let elapsed = began.elapsed();
                let other = self.other_protocol(false);
                let (detail, problem) = other.unwrap_or_else(|| {
                    let (detail, problem) = explain_login(&error);
                    (detail.to_owned(), problem)
                });
                self.section.add("TLS", elapsed, detail).fail(problem);
                return None;
            }
            Err(DialError::Handshake(error)) if is_timeout(&error) => Symptom::Silent,
            Err(_) => Symptom::Closed,
        };
        self.fail_first_request("TLS", began, symptom, false);
        None
    }

    /// Records that the first message of hop `name` got no valid response, and finds out why.
    /// `is_dialled` is whether the TLS handshake, if any, has succeeded.
    pub fn fail_first_request(
        &mut self,
        name: &'static str,
        began: Instant,
        symptom: Symptom,
        is_dialled: bool,
    ) {
        let (elapsed, expected) = (began.elapsed(), self.expected.name());
        let (detail, problem) = self.other_protocol(is_dialled).unwrap_or_else(|| match symptom {
            Symptom::Silent => ("no response".to_owned(), self.no_response()),
            Symptom::Closed => {
                let advice = "The peer accepts connections and closes them. A proxy or a published \
                              container port does that if no broker is behind it: check that the \
                              broker runs, and listens on 0.0.0.0 inside its container. A broker \
                              does that until a majority of its cluster is up, and at \
                              max.connections: check its log.";
                ("closed by the peer".to_owned(), (Cause::Closed, advice.to_owned()))
            }
            Symptom::Garbled => {
                let advice = format!("This port does not serve {expected}. Check the port.");
                (format!("not {expected}"), (Cause::WrongProtocol, advice))
            }
        });
        self.section.add(name, elapsed, detail).fail(problem);
    }

    /// Describes the protocol of the port, if it is not the one that this client has tried.
    fn other_protocol(&self, is_dialled: bool) -> Option<(String, Problem)> {
        let (addr, tls) = (&self.section.addr, self.options.login.tls.as_ref());
        let inside = tls.filter(|_| is_dialled);
        let found = identify(addr, self.peer?, inside, self.options.timeout)?;
        let (name, expected) = (found.name(), self.expected.name());
        let setting = match self.expected {
            Protocol::Mqtt => "--mqtt or the setting mqtt.listeners; 1883 by default",
            _ => "--kafka or the setting listeners; 9092 by default",
        };
        match found {
            Protocol::Tls if tls.is_some() => None,
            Protocol::Tls => {
                let addr = addr.clone();
                let (detail, problem) = explain_login(&LoginError::TlsRequired { addr });
                Some((detail.to_owned(), problem))
            }
            _ if found != self.expected => {
                let advice = format!(
                    "This port serves {name}, not {expected}. Use the port of the broker's \
                     {expected} listener ({setting})."
                );
                Some((
                    format!("this port serves {name}"),
                    (Cause::WrongProtocol, advice),
                ))
            }
            _ if is_dialled => None,
            _ => {
                let advice = "This listener does not use TLS. Omit --tls, --ca and --cert (in \
                              other clients: security.protocol=PLAINTEXT or SASL_PLAINTEXT), or \
                              use the port of a TLS listener.";
                let detail = format!("this port serves {name} without TLS");
                Some((detail, (Cause::TlsNotServed, advice.to_owned())))
            }
        }
    }

    /// The problem of a peer that is connected and silent.
    pub fn no_response(&self) -> Problem {
        let advice = format!(
            "The connection is accepted, but no response arrives within {} s. The kernel accepts \
             connections even for a process that is paused, hung or overloaded: check the broker's \
             process and log, and any proxy in between. On a slow network, raise --timeout.",
            self.options.timeout.as_secs()
        );
        (Cause::NoResponse, advice)
    }
}

/// Runs `work`, which has no timeout of its own, and abandons it after `limit`.
pub fn within<T: Send + 'static>(
    limit: Duration,
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || drop(sender.send(work())));
    receiver.recv_timeout(limit).ok()
}

/// Describes the credentials of a successful login.
pub fn identity(sasl: &Sasl) -> String {
    let mechanism = sasl.mechanism().name();
    match sasl {
        Sasl::Password { user, .. } => format!("as {user} with {mechanism}"),
        Sasl::Token { .. } => format!("with {mechanism}"),
    }
}

/// The detail of the hop that failed with `error`, and its problem.
pub fn explain_login(error: &LoginError) -> (&'static str, Problem) {
    let (detail, cause) = match error {
        LoginError::TlsRequired { .. } => ("this port serves TLS", Cause::TlsRequired),
        LoginError::Tls { .. } => ("the handshake failed", Cause::TlsRejected),
        LoginError::LoginRequired { .. } => ("the listener requires one", Cause::LoginRequired),
        LoginError::NoSasl { .. } => ("the listener has none", Cause::LoginFailed),
        _ => ("rejected", Cause::LoginFailed),
    };
    (detail, (cause, sentence(error)))
}

/// An error message with a capital first letter and a full stop.
pub fn sentence(error: &dyn std::error::Error) -> String {
    let mut text = format!("{}.", error.to_string().trim_end_matches('.'));
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

fn explain_connect(peer: SocketAddr, error: &io::Error) -> Problem {
    if error.kind() == io::ErrorKind::ConnectionRefused {
        let advice = format!(
            "Nothing listens on {peer}. Check that the broker runs (`highwater start`), that it \
             listens on this interface and port (--kafka, --mqtt; by default only on 127.0.0.1), \
             and that its container publishes the port (docker run -p)."
        );
        return (Cause::Refused, advice);
    }
    let advice = format!(
        "Packets do not reach {peer}. Check that the host is up, and that no firewall, security \
         group or network policy blocks the port. The IP address of a container or a pod is \
         reachable only inside its network."
    );
    (Cause::Unreachable, advice)
}

fn validity(certificate: &[u8]) -> String {
    let Ok(certificate) = Certificate::from_der(certificate) else {
        return "certificate verified".to_owned();
    };
    let end = certificate.tbs_certificate().validity().not_after;
    let end = rfc3339(end.to_unix_duration().as_millis() as i64);
    format!(
        "certificate valid until {}",
        end.split('T').next().unwrap_or(&end)
    )
}
