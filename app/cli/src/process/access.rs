//! The banner's lines about who can log in and whether ACLs are enforced.

use std::fmt::Write as _;

use highwater_metadata::settings::Protocol;
use highwater_node::NodeInfo;

/// Says whether `node` enforces ACLs, and warns where its settings probably defeat their purpose.
pub(super) fn describe(node: &NodeInfo) -> String {
    let security = node.access;
    let listeners = || node.bound.listeners.iter().map(|it| &it.listener);
    let status = match (security.has_authorizer, security.allows_unprotected) {
        (true, false) => "enforced",
        (true, true) => "enforced, but a resource that no ACL names is open to everyone",
        (false, _) => "not enforced: every client may do everything",
    };
    let mut text = format!("  ACLs     {status}\n");
    if !security.has_authorizer && security.has_acls {
        text += "  INSECURE: the cluster has ACLs, but this broker ignores them. Set \
                 authorizer.enable=true.\n";
    }
    if !security.has_authorizer
        && listeners().any(|it| it.authenticates() || it.security.has_sasl())
    {
        text += "  INSECURE: clients log in, but every user can change every password. Set \
                 authorizer.enable=true and super.users.\n";
    }
    if security.has_users {
        return text;
    }
    for listener in listeners().filter(|it| it.security.has_sasl()) {
        let mut mechanisms = listener.mechanisms.iter();
        let accepts_tokens = matches!(listener.protocol, Protocol::Kafka | Protocol::Http)
            && mechanisms.any(|it| it.eq_ignore_ascii_case("OAUTHBEARER"));
        if !accepts_tokens {
            let _ = writeln!(
                text,
                "  No one can log in on listener {}: there are no users. See `highwater user set`, \
                 or sasl.initial.users for a new cluster.",
                listener.name
            );
        }
    }
    text
}
