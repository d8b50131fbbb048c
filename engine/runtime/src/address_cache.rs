//! The last known addresses of host names, so that a slow name server delays one connection and not all.
//!
//! Each connection starts a lookup, unless one is in progress. A lookup outlives the connection that
//! started it. This type only decides; a network backend runs the lookups and waits.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use highwater_types::plant;

use crate::NetError;

/// How long a connection waits for a lookup although it has addresses from an earlier one.
const REFRESH_WAIT: Duration = Duration::from_millis(250);

/// Beyond this many names, the one that was used least recently is dropped.
const NAMES_MAX: usize = 1024;

/// The addresses and lookups of one process. All times are of one monotonic clock.
#[derive(Debug, Default)]
pub struct AddressCache {
    hosts: BTreeMap<String, Host>,
}

#[derive(Debug, Default)]
struct Host {
    /// The result of the last successful lookup.
    addresses: Vec<SocketAddr>,
    /// When the lookup in progress began.
    pending_since: Option<Duration>,
    /// How long the last lookup took, and its error.
    took: Duration,
    failure: Option<String>,
    used_at: Duration,
}

/// What a connection does before it calls [`AddressCache::addresses`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LookupPlan {
    /// It starts a lookup, which must end with [`AddressCache::complete`].
    pub starts_lookup: bool,
    /// It waits at most this long for the lookup in progress.
    pub wait: Duration,
}

/// The addresses of a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolved {
    /// At least one.
    pub addresses: Vec<SocketAddr>,
    /// Why they may be outdated.
    dns_problem: Option<String>,
}

impl AddressCache {
    /// An empty cache.
    #[must_use]
    pub const fn new() -> Self {
        let hosts = BTreeMap::new();
        Self { hosts }
    }

    /// Plans the lookup for a connection to `host` that can wait for `limit`.
    pub fn plan(&mut self, host: &str, limit: Duration, now: Duration) -> LookupPlan {
        if self.hosts.len() >= NAMES_MAX && !self.hosts.contains_key(host) {
            self.drop_least_recent();
        }
        let known = self.hosts.entry(host.to_owned()).or_default();
        known.used_at = now;
        let starts_lookup = known.pending_since.is_none();
        let began = *known.pending_since.get_or_insert(now);
        let wait = if known.addresses.is_empty() {
            limit
        } else if known.took > REFRESH_WAIT {
            Duration::ZERO
        } else {
            (began + REFRESH_WAIT).saturating_sub(now).min(limit)
        };
        LookupPlan {
            starts_lookup,
            wait,
        }
    }

    /// Records the end of the lookup of `host`. After an error, the earlier addresses remain.
    pub fn complete(&mut self, host: &str, found: Result<Vec<SocketAddr>, String>, now: Duration) {
        let known = self
            .hosts
            .get_mut(host)
            .expect("a name with a lookup is kept");
        let began = known.pending_since.take().expect("a lookup ends once");
        known.took = now.saturating_sub(began);
        plant!("lookup-result-discarded" => if known.took > REFRESH_WAIT { return });
        known.failure = match found {
            Ok(addresses) if addresses.is_empty() => Some("the name has no address".to_owned()),
            Ok(addresses) => {
                known.addresses = addresses;
                None
            }
            Err(why) => Some(why),
        };
    }

    /// The last known addresses of `host`, with `port`.
    ///
    /// # Errors
    /// [`NetError::Failed`], which names DNS, if no lookup has succeeded yet. Retry.
    pub fn addresses(&self, host: &str, port: u16, now: Duration) -> Result<Resolved, NetError> {
        let unknown = Host::default();
        let known = self.hosts.get(host).unwrap_or(&unknown);
        let dns_problem = known.problem(host, now);
        if known.addresses.is_empty() {
            let why = dns_problem.unwrap_or_else(|| format!("{host} was not looked up in DNS"));
            return Err(NetError::Failed(why));
        }
        let mut addresses = known.addresses.clone();
        for address in &mut addresses {
            address.set_port(port);
        }
        Ok(Resolved {
            addresses,
            dns_problem,
        })
    }

    fn drop_least_recent(&mut self) {
        let hosts = self.hosts.iter();
        let idle = hosts.filter(|(_, known)| known.pending_since.is_none());
        if let Some((host, _)) = idle.min_by_key(|(_, known)| known.used_at) {
            self.hosts.remove(&host.clone());
        }
    }
}

impl Host {
    fn problem(&self, host: &str, now: Duration) -> Option<String> {
        match (&self.failure, self.pending_since) {
            (Some(why), _) => Some(format!("the DNS lookup of {host} failed: {why}")),
            (None, Some(began)) => Some(format!(
                "the DNS lookup of {host} takes {} ms or more; check the name servers",
                self.took.max(now.saturating_sub(began)).as_millis()
            )),
            (None, None) => None,
        }
    }
}

impl Resolved {
    /// An IP address, which needs no lookup.
    #[must_use]
    pub fn literal(address: SocketAddr) -> Self {
        Self {
            addresses: vec![address],
            dns_problem: None,
        }
    }

    /// The error to report after connecting has failed with `error`. An outdated address says nothing
    /// about the host, so the result is then never [`NetError::Refused`], from which callers conclude
    /// that a process is down.
    #[must_use]
    pub fn explain(&self, error: NetError) -> NetError {
        match &self.dns_problem {
            Some(problem) if error != NetError::Exhausted => NetError::Failed(format!(
                "{error} at its last known address {}, and {problem}",
                self.addresses[0].ip()
            )),
            _ => error,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMIT: Duration = Duration::from_secs(3);

    fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn found(last: u8) -> Result<Vec<SocketAddr>, String> {
        Ok(vec![([10, 0, 0, last], 0).into()])
    }

    fn plan(cache: &mut AddressCache, at: u64) -> (bool, Duration) {
        let plan = cache.plan("b2", LIMIT, s(at));
        (plan.starts_lookup, plan.wait)
    }

    fn refused(cache: &AddressCache, at: u64) -> String {
        let resolved = cache.addresses("b2", 9093, s(at));
        let error = resolved.map_or_else(|error| error, |it| it.explain(NetError::Refused));
        error.to_string()
    }

    #[test]
    fn a_slow_lookup_is_waited_for_once() {
        let mut cache = AddressCache::new();
        assert_eq!(plan(&mut cache, 0), (true, LIMIT));
        assert_eq!(
            refused(&cache, 3),
            "the DNS lookup of b2 takes 3000 ms or more; check the name servers"
        );
        assert_eq!(plan(&mut cache, 4), (false, LIMIT));
        cache.complete("b2", found(2), s(5));
        assert_eq!(plan(&mut cache, 60), (true, Duration::ZERO));
        let resolved = cache.addresses("b2", 9093, s(60)).unwrap();
        assert_eq!(resolved.addresses, ["10.0.0.2:9093".parse().unwrap()]);
    }

    #[test]
    fn with_a_fast_name_server_each_connection_gets_the_current_address() {
        let mut cache = AddressCache::new();
        for last in [2, 7] {
            assert!(plan(&mut cache, 0).1 >= REFRESH_WAIT);
            cache.complete("b2", found(last), s(0));
            let current = Resolved::literal(([10, 0, 0, last], 1).into());
            assert_eq!(cache.addresses("b2", 1, s(0)), Ok(current));
        }
        assert_eq!(refused(&cache, 0), "connection refused");
        assert_eq!(plan(&mut cache, 1), (true, REFRESH_WAIT));
        assert_eq!(plan(&mut cache, 2), (false, Duration::ZERO));
    }

    #[test]
    fn a_failed_lookup_keeps_the_address_and_is_named_in_errors() {
        let mut cache = AddressCache::new();
        for result in [found(2), Err("no such name".to_owned())] {
            plan(&mut cache, 0);
            cache.complete("b2", result, s(0));
        }
        assert_eq!(
            refused(&cache, 0),
            "connection refused at its last known address 10.0.0.2, and the DNS lookup of b2 \
             failed: no such name"
        );
    }

    #[test]
    fn the_number_of_names_is_bounded() {
        let mut cache = AddressCache::new();
        plan(&mut cache, 0);
        for number in 0..2 * NAMES_MAX as u64 {
            cache.plan(&number.to_string(), LIMIT, s(number));
            cache.complete(&number.to_string(), found(1), s(number));
        }
        assert_eq!(cache.hosts.len(), NAMES_MAX);
        cache.complete("b2", found(2), s(9_000));
    }
}
