//! The party to whom the use of a shared resource is charged.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

const USER_PREFIX: &str = "User:";

/// `User:NAME`, or `Address:IP` for a client that has not logged in yet. Cheap to clone.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal(Arc<str>);

impl Principal {
    /// The user name of the clients of a listener without logins.
    pub const ANONYMOUS: &str = "ANONYMOUS";

    /// The user `name`.
    #[must_use]
    pub fn user(name: &str) -> Self {
        Self(format!("{USER_PREFIX}{name}").into())
    }

    /// The user [`Self::ANONYMOUS`]. Allocates.
    #[must_use]
    pub fn anonymous() -> Self {
        Self::user(Self::ANONYMOUS)
    }

    /// The owner of the state that belongs to no user, such as internal topics, ACLs and quotas.
    #[must_use]
    pub fn cluster() -> Self {
        Self::user("(cluster)")
    }

    /// The clients at `address` that have not logged in yet. An IPv6 host can use any address of
    /// its /64 network, so that network is one principal.
    #[must_use]
    pub fn address(address: IpAddr) -> Self {
        let text = match address.to_canonical() {
            IpAddr::V4(address) => format!("Address:{address}"),
            IpAddr::V6(address) => {
                let network = Ipv6Addr::from_bits(address.to_bits() >> 64 << 64);
                format!("Address:{network}/64")
            }
        };
        Self(text.into())
    }

    /// Whether this is the user [`Self::ANONYMOUS`].
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.user_name() == Some(Self::ANONYMOUS)
    }

    /// The name with its prefix.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The user name; `None` for an address.
    #[must_use]
    pub fn user_name(&self) -> Option<&str> {
        self.0.strip_prefix(USER_PREFIX)
    }
}

impl Default for Principal {
    fn default() -> Self {
        Self::anonymous()
    }
}

/// Shortened and without control characters, because the name may come from a client.
impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0[..self.0.floor_char_boundary(256)]
            .escape_debug()
            .fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_network_is_one_principal_and_a_mapped_address_is_ipv4() {
        let of = |text: &str| Principal::address(text.parse().unwrap()).to_string();
        assert_eq!(of("2001:db8:0:1:2::3"), "Address:2001:db8:0:1::/64");
        assert_eq!(of("::ffff:10.0.0.1"), "Address:10.0.0.1");
    }
}
