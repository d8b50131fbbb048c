//! Checks the address that a broker advertises, and explains the usual mistakes in it.

use std::net::SocketAddr;
use std::time::Instant;

use highwater_client::kafka::{ClientError, Connection, Overview};
use highwater_runtime::Lock;

use super::Options;
use super::identify::Protocol;
use super::report::{Cause, Problem, Role, Section, Status};
use super::route::{Route, sentence};
use crate::command::output::list;

/// The bootstrap broker, and what it reports about the cluster.
pub struct Entry {
    /// The address that the user gave.
    pub addr: String,
    pub connection: Lock<Connection>,
    pub overview: Overview,
    peer: SocketAddr,
    /// The broker's node id, if it is known.
    id: Option<i32>,
}

impl Entry {
    /// Follows `route` to a broker.
    pub fn find(route: &mut Route<'_>) -> Option<Self> {
        let (mut connection, overview) = route.reach_broker(true)?;
        let ids: Vec<i32> = overview.cluster.brokers.keys().copied().collect();
        if ids.is_empty() {
            let advice = "The broker lists no live broker for this listener. It may still be \
                          starting, or be cut off from the controller: check its log.";
            let metadata = route.section.hops.last_mut()?;
            metadata.fail((Cause::NoController, advice.to_owned()));
            return None;
        }
        let id = match ids[..] {
            [only] => Some(only),
            _ => node_id(route, &mut connection, &ids)?,
        };
        Some(Self {
            addr: route.section.addr.clone(),
            connection: Lock::new(connection),
            overview,
            peer: route.peer?,
            id,
        })
    }
}

/// Asks for the broker's id, which it need not tell. The outer `None` is a broken hop.
fn node_id(route: &mut Route<'_>, connection: &mut Connection, ids: &[i32]) -> Option<Option<i32>> {
    let began = Instant::now();
    match connection.node_id(ids) {
        Err(ClientError::UnsupportedVersion { .. }) => Some(None),
        result => route.require("identity", began, result),
    }
}

/// Checks that the address of broker `id` leads to that broker.
pub fn check(entry: &Entry, id: i32, options: &Options) -> Section {
    let brokers = &entry.overview.cluster.brokers;
    let mut route = Route::new(Role::Broker(id), &brokers[&id], Protocol::Kafka, options);
    let sharing = brokers.iter().filter(|(_, addr)| **addr == brokers[&id]);
    let sharing: Vec<i32> = sharing.map(|(id, _)| *id).collect();
    follow(&mut route, entry, id, sharing.len() > 1);

    let advertisement = Advertisement {
        id,
        addr: &brokers[&id],
        resolved: &route.resolved,
        sharing: &sharing,
        bootstrap: (&entry.addr, entry.peer),
        is_bootstrap: entry.id == Some(id),
    };
    let hops = &mut route.section.hops;
    let mut failed = hops.iter_mut().filter(|hop| hop.status == Status::Failed);
    if let Some(hop) = failed.next_back() {
        hop.problem = hop.problem.take().map(|it| advertisement.explain(it));
    } else if let Some(problem) = advertisement.local_only() {
        hops[0].warn(problem);
    }
    route.section
}

fn follow(route: &mut Route<'_>, entry: &Entry, id: i32, is_shared: bool) -> Option<()> {
    let (mut connection, seen) = route.reach_broker(false)?;
    let (expected, began) = (&entry.overview, Instant::now());
    if seen.cluster_id != expected.cluster_id {
        let detail = format!("not a broker of cluster {}", expected.cluster_id);
        let advice = format!("It leads to another cluster, {}.", seen.cluster_id);
        let hop = route.section.add("identity", began.elapsed(), detail);
        hop.fail((Cause::WrongCluster, advice));
        return None;
    }
    let ids: Vec<i32> = expected.cluster.brokers.keys().copied().collect();
    let found = node_id(route, &mut connection, &ids)?;
    let detail = match found {
        Some(found) => format!("broker {found} of the same cluster"),
        None => "same cluster; the node id needs describe-configs".to_owned(),
    };
    let hop = route.section.add("identity", began.elapsed(), detail);
    if found.map_or(is_shared, |found| found != id) {
        let found = found.map_or("another broker".to_owned(), |id| format!("broker {id}"));
        let advice = format!(
            "It leads to {found}, so requests for its partitions fail with \
             NOT_LEADER_OR_FOLLOWER. A load balancer needs one port or name per broker."
        );
        hop.fail((Cause::WrongBroker, advice));
        return None;
    }
    let advertised = &expected.cluster.brokers[&id];
    if let Some(other) = seen.cluster.brokers.get(&id).filter(|it| *it != advertised) {
        let advice = format!(
            "This address leads to another listener, which advertises {other}. Clients move to \
             that address at their next metadata refresh. Check advertised.listeners and the \
             port mapping."
        );
        hop.warn((Cause::WrongListener, advice));
    }
    check_leader(route, &mut connection, expected, id, found.is_some())
}

/// Sends a request for one partition that broker `id` leads. This also detects a wrong broker if
/// the ACLs hide the node id.
fn check_leader(
    route: &mut Route<'_>,
    connection: &mut Connection,
    overview: &Overview,
    id: i32,
    is_identified: bool,
) -> Option<()> {
    let (topic, partition) = overview.cluster.topics.values().find_map(|topic| {
        let led = topic.partitions.iter().find(|it| it.leader == id)?;
        Some((&topic.name, led.index))
    })?;
    let began = Instant::now();
    let error = match connection.check_leader(topic, partition) {
        Err(error @ ClientError::Rejected { .. }) => error,
        result => {
            route.require("leader", began, result)?;
            let detail = format!("serves {topic}-{partition}");
            route.section.add("leader", began.elapsed(), detail);
            return Some(());
        }
    };
    let detail = format!("does not serve {topic}-{partition}");
    let hop = route.section.add("leader", began.elapsed(), detail);
    let advice = format!(
        "{} If the leader has just changed, run this again.",
        sentence(&error)
    );
    match error {
        // NOT_LEADER_OR_FOLLOWER.
        ClientError::Rejected { code: 6, .. } if !is_identified => {
            hop.fail((
                Cause::WrongBroker,
                format!("It seems to lead to another broker. {advice}"),
            ));
        }
        _ => hop.warn((Cause::NoLeader, advice)),
    }
    None
}

/// An advertised address, and what is known about the way that did work.
struct Advertisement<'a> {
    id: i32,
    addr: &'a str,
    resolved: &'a [SocketAddr],
    /// All brokers that advertise `addr`.
    sharing: &'a [i32],
    /// The bootstrap address as given and as connected to.
    bootstrap: (&'a str, SocketAddr),
    /// Whether the bootstrap address is known to lead to this broker.
    is_bootstrap: bool,
}

impl Advertisement<'_> {
    /// Restates the problem of a broken hop in terms of the broker's settings.
    fn explain(&self, (cause, advice): Problem) -> Problem {
        let Self { id, addr, .. } = *self;
        let (given, peer) = self.bootstrap;
        let fix = self.fix();
        if self.sharing.len() > 1 {
            let advice = format!(
                "Brokers {} all advertise {addr}, but a client must reach each broker \
                 individually. A load balancer or a Kubernetes service can only be the bootstrap \
                 address; give each broker its own host or port. {fix}",
                list(self.sharing)
            );
            return (Cause::SharedAddress, advice);
        }
        let is_misdirected = matches!(
            cause,
            Cause::Refused
                | Cause::Unreachable
                | Cause::Closed
                | Cause::WrongProtocol
                | Cause::WrongBroker
                | Cause::WrongCluster
        );
        let is_same_host = self.resolved.iter().any(|it| it.ip() == peer.ip());
        let start = format!("Broker {id} advertises {addr}.");
        match cause {
            Cause::UnknownHost => {
                let advice = format!(
                    "{start} This machine cannot resolve that name: it is probably the name of a \
                     container, a pod or a host in a private network. {fix} For clients in both \
                     networks, use two listeners."
                );
                (Cause::AdvertisedHost, advice)
            }
            Cause::TlsRejected => {
                let rule = "Its certificate must be valid for that host (--advertised, or the \
                            setting advertised.listeners).";
                (cause, format!("{start} {rule} {advice}"))
            }
            _ if !is_misdirected || self.resolved.contains(&peer) => {
                (cause, format!("{start} {advice}"))
            }
            _ if let Some(problem) = self.local_only() => problem,
            Cause::WrongBroker | Cause::WrongCluster => (cause, format!("{start} {advice} {fix}")),
            _ if self.is_bootstrap && is_same_host => {
                let advice = format!(
                    "{start} It was reached on port {}, so it probably advertises the port inside \
                     its container instead of the published port or the NodePort. {fix}",
                    peer.port()
                );
                (Cause::AdvertisedPort, advice)
            }
            _ if self.is_bootstrap => {
                let advice = format!(
                    "{start} It was reached as {given}, so the advertised address is probably \
                     that of a container, a pod or another private network. {fix}"
                );
                (Cause::AdvertisedHost, advice)
            }
            _ => (
                cause,
                format!("{start} {advice} If the address is wrong: {fix}"),
            ),
        }
    }

    /// The problem of an address that means "this machine" to every client.
    fn local_only(&self) -> Option<Problem> {
        let Self { id, addr, .. } = *self;
        let (entry_ip, fix) = (self.bootstrap.1.ip(), self.fix());
        if self.resolved.iter().any(|it| it.ip().is_unspecified()) {
            let advice = format!(
                "Broker {id} advertises {addr}, which is an address to listen on, not to connect \
                 to. {fix}"
            );
            return Some((Cause::AdvertisedWildcard, advice));
        }
        let is_other_loopback = |it: &SocketAddr| it.ip().is_loopback() && it.ip() != entry_ip;
        // The brokers of a local cluster may each have a loopback address of their own.
        let is_remote = self.is_bootstrap || !entry_ip.is_loopback();
        (is_remote && self.resolved.iter().all(is_other_loopback)).then(|| {
            let advice = format!(
                "Broker {id} advertises the loopback address {addr}, so a client on another \
                 machine or in another container connects to itself. {fix}"
            );
            (Cause::AdvertisedLoopback, advice)
        })
    }

    fn fix(&self) -> String {
        let (addr, which) = if self.is_bootstrap && self.sharing.len() == 1 {
            (self.bootstrap.0, "")
        } else {
            ("HOST:PORT", " to an address by which clients reach it")
        };
        format!(
            "Set advertised.listeners of broker {}{which}: `--advertised {addr}`.",
            self.id
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_depends_on_how_the_bootstrap_broker_was_reached() {
        for (advertised, is_bootstrap, cause) in [
            ("127.0.0.1:9092", false, Cause::AdvertisedLoopback),
            ("0.0.0.0:9092", true, Cause::AdvertisedWildcard),
            ("192.0.2.1:9092", true, Cause::AdvertisedPort),
            ("172.17.0.2:9092", true, Cause::AdvertisedHost),
            // Another broker may simply be down.
            ("192.0.2.1:9092", false, Cause::Refused),
        ] {
            let advertisement = Advertisement {
                id: 1,
                addr: advertised,
                resolved: &[advertised.parse().expect("an address")],
                sharing: &[1],
                bootstrap: ("a:29092", "192.0.2.1:29092".parse().expect("an address")),
                is_bootstrap,
            };
            let explained = advertisement.explain((Cause::Refused, String::new()));
            assert_eq!(explained.0, cause, "{advertised}");
        }
    }
}
