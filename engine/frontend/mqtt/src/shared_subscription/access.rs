//! Tells a dispatcher which members may read a record.
//!
//! The member's broker checks again when it sends the record, and returns it if the ACLs have
//! changed meanwhile.

use std::collections::BTreeMap;

use highwater_metadata::acl::Identity;
use highwater_types::TopicId;

use crate::context::MqttContext;
use crate::context::authorization::AclSnapshot;
use crate::peer::SharedSubscriptionMember;

/// The rights of one group's members under the current ACLs. Do not hold it across an await.
pub(super) struct MemberAccess<'a> {
    ctx: &'a MqttContext,
    filter: &'a str,
    /// Taken at the first check.
    acls: Option<AclSnapshot>,
    /// By member id; `None` for a member that may not have the subscription.
    identities: BTreeMap<u64, Option<Identity>>,
}

impl<'a> MemberAccess<'a> {
    pub(super) fn new(ctx: &'a MqttContext, filter: &'a str) -> Self {
        Self {
            ctx,
            filter,
            acls: None,
            identities: BTreeMap::new(),
        }
    }

    /// Whether the member `id` may have the subscription, and get the message with this topic name
    /// from this Kafka topic, if one is given.
    pub(super) fn allows(
        &mut self,
        (id, member): (u64, &SharedSubscriptionMember),
        message: Option<(&str, TopicId)>,
    ) -> bool {
        if !self.ctx.security.settings().has_authorizer {
            return true;
        }
        let acls = &*self.acls.get_or_insert_with(|| AclSnapshot::new(self.ctx));
        let identity = self.identities.entry(id).or_insert_with(|| {
            let who = self.ctx.security.identity(&member.user, member.host);
            let (_, decision) = acls.subscribe((&who, &member.client_id), self.filter);
            decision.is_allowed().then_some(who)
        });
        identity.as_ref().is_some_and(|who| {
            message.is_none_or(|(name, source)| {
                (acls.deliver((who, &member.client_id), name, source)).is_allowed()
            })
        })
    }
}
