//! Spares a session the copies of messages that the ACLs would not let it receive.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use highwater_metadata::acl::Identity;
use highwater_types::{SessionKey, TopicId};

use crate::context::MqttContext;
use crate::context::authorization::AclSnapshot;

/// The ACLs at the time of one list of the readers.
pub(super) struct Rights {
    acls: AclSnapshot,
    /// The users to whom ACLs apply, whatever the address from which they return.
    users: BTreeMap<Box<str>, Identity>,
}

impl Rights {
    /// `None` if authorization is off.
    pub(super) fn of<'a>(
        ctx: &MqttContext,
        keys: impl Iterator<Item = &'a SessionKey>,
    ) -> Option<Self> {
        ctx.security.settings().has_authorizer.then_some(())?;
        let (acls, mut users) = (AclSnapshot::new(ctx), BTreeMap::<Box<str>, Identity>::new());
        for key in keys {
            if !users.contains_key(key.user()) {
                let who = ctx
                    .security
                    .identity(key.user(), Ipv4Addr::UNSPECIFIED.into());
                users.insert(key.user().into(), who);
            }
        }
        users.retain(|_, who| !who.is_exempt && !acls.depends_on_host(who));
        Some(Self { acls, users })
    }

    /// Whether the session `key` may not receive the message with the topic `name` from `source`.
    pub(super) fn denies(&self, key: &SessionKey, name: &str, source: TopicId) -> bool {
        let who = self.users.get(key.user());
        who.is_some_and(|who| {
            !self
                .acls
                .deliver((who, key.client_id()), name, source)
                .is_allowed()
        })
    }
}
