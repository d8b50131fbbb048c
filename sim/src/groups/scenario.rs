//! Parses and writes the group that uses the consumer protocol: its members and its table.

use std::time::Duration;

use crate::plan::{ASSIGNORS, ConsumerGroupPlan, GroupProtocol, MemberPlan, Plan};
use crate::scenario::document::Table;
use crate::scenario::fields::{Fields, unknown};
use crate::workload::MEMBER_TRANSACTIONAL_IDS;

/// The `kind` of a member.
pub(crate) const CLIENT: &str = "consumer-group-member";

/// Adds the members of one `[[client]]` table to `plan`.
pub(crate) fn add_members(plan: &mut Plan, client: &Fields<'_>) -> Result<(), String> {
    let protocol = client.text("protocol")?;
    let protocol = protocol.as_deref().unwrap_or("consumer");
    let protocols = GroupProtocol::ALL.map(|(name, _)| name);
    let found = GroupProtocol::ALL.iter().find(|it| it.0 == protocol);
    let assignor = client.text("assignor")?.map(|name| {
        let found = ASSIGNORS.into_iter().find(|it| *it == name);
        found.ok_or_else(|| unknown("assignor", &name, &ASSIGNORS))
    });
    let flag = |key| client.flag(key).map(|flag| flag.unwrap_or(false));
    let member = MemberPlan {
        protocol: (found.ok_or_else(|| unknown("protocol", protocol, &protocols))?).1,
        is_cooperative: flag("cooperative")?,
        is_static: flag("static")?,
        assignor: assignor.transpose()?,
        uses_regex: flag("regex")?,
        resubscribes: flag("resubscribes")?,
        lifetime_max: client.time("lifetime")?,
        revocation_max: (client.time("revocation")?).unwrap_or(Duration::from_millis(300)),
        lost_percent: client.number_in("lost", 0..=50)?.unwrap_or(0) as u32,
        is_transactional: flag("transactional")?,
    };
    let group = (plan.clients.consumer_group).get_or_insert_with(|| ConsumerGroupPlan {
        members: Vec::new(),
        timeout: Duration::from_millis(1_500),
        partitions: 4,
    });
    let room = MEMBER_TRANSACTIONAL_IDS.len() - group.members.len();
    let count = client.number("count")?.unwrap_or(1) as usize;
    if !(1..=room).contains(&count) {
        let max = MEMBER_TRANSACTIONAL_IDS.len();
        return Err(format!("expected 1 to {max} clients of kind {CLIENT:?}"));
    }
    group.members.extend(std::iter::repeat_n(member, count));
    Ok(())
}

/// Applies the table `consumer_group` to `plan`. Without members it has no effect, so that the last
/// of them can be removed from a file.
pub(crate) fn configure(plan: &mut Plan, fields: &Fields<'_>) -> Result<(), String> {
    let timeout = fields.time("timeout")?;
    if timeout.is_some_and(|it| !(600..=10_000).contains(&it.as_millis())) {
        return Err("timeout in consumer_group must be 600ms to 10s".to_owned());
    }
    let partitions = fields.number_in("partitions", 1..=12)?;
    if let Some(group) = &mut plan.clients.consumer_group {
        group.timeout = timeout.unwrap_or(group.timeout);
        group.partitions = partitions.map_or(group.partitions, |count| count as i32);
    }
    fields.done()
}

/// The inverse of [`configure`] and [`add_members`].
pub(crate) fn tables(group: &ConsumerGroupPlan) -> Vec<Table> {
    let settings = Table::new("[consumer_group]")
        .time("timeout", group.timeout)
        .plain("partitions", group.partitions);
    let members = group.members.iter().map(|member| {
        let protocol = GroupProtocol::ALL.iter().find(|it| it.1 == member.protocol);
        Table::new("[[client]]")
            .text("kind", CLIENT)
            .text("protocol", protocol.expect("every protocol is listed").0)
            .plain("cooperative", member.is_cooperative)
            .plain("static", member.is_static)
            .optional("assignor", member.assignor, Table::text)
            .plain("regex", member.uses_regex)
            .plain("resubscribes", member.resubscribes)
            .optional("lifetime", member.lifetime_max, Table::time)
            .time("revocation", member.revocation_max)
            .plain("lost", member.lost_percent)
            .plain("transactional", member.is_transactional)
    });
    std::iter::once(settings).chain(members).collect()
}
