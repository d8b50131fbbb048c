//! The stored state of a shared subscription. Specified in `docs/format/sessions.md`.

use std::time::Duration;

use bytes::Bytes;
use highwater_codec::{BadReason, Field, Input, Output};
use highwater_coordinator::machine::RecordError;
use highwater_types::{Offset, SessionKey, TopicIdPartition, plant};

use super::assign::RESERVED_SERIALS;
use super::member::{Assigned, Member, Offer};
use super::{Backlog, GroupConfig, SharedSubscription};
use crate::mapping::offsets::StartOffsets;
use crate::peer::SharedSubscriptionMember;
use crate::store::format::{offsets, put_offsets};

impl SharedSubscription {
    /// `cursors` is the result of [`Backlog::first_unassigned`].
    pub(in crate::shared_subscription) fn encode(&self, cursors: &StartOffsets) -> Bytes {
        let mut out = Output::new();
        put_offsets(&mut out, cursors.iter());
        put_offsets(&mut out, self.qos0_starts.iter());
        (self.has_connected_members() && !self.config.saves_first(0, 0)).put(&mut out);
        self.next_sequence.put(&mut out);
        out.put_list(self.waiting.values(), put_offer);
        out.put_list(&self.members, |(id, member), out| {
            let SharedSubscriptionMember {
                client_id,
                user,
                host,
                qos,
                window,
                expiry_s,
            } = &member.properties;
            id.put(out);
            out.put_bytes(client_id.as_bytes());
            out.put_bytes(user.as_bytes());
            host.put(out);
            qos.put(out);
            window.put(out);
            expiry_s.map_or(-1, i64::from).put(out);
            let reserved = RESERVED_SERIALS.get();
            plant!("share-reuses-serials" => let reserved = 0);
            member.next_serial.saturating_add(reserved).put(out);
            member.epoch.put(out);
            member.is_connected.put(out);
            out.put_list(&member.assigned, |(serial, assigned), out| {
                serial.put(out);
                put_offer(&assigned.offer, out);
                assigned.granted.put(out);
            });
        });
        out.into_bytes()
    }

    /// Empty `bytes` are a new group. The members' timeouts start at `now`.
    pub(in crate::shared_subscription) fn decode(
        bytes: &Bytes,
        config: GroupConfig,
        now: Duration,
    ) -> Result<Self, RecordError> {
        if bytes.is_empty() {
            return Ok(Self::new(config));
        }
        let input = &mut Input::new(bytes.clone());
        let mut group = Self {
            config,
            backlog: Backlog::new(offsets(input)?),
            qos0_starts: offsets(input)?,
            has_unsaved_qos0: input.u8()? != 0,
            next_sequence: input.u64()?,
            waiting: input.list(|input| offer(input).map(|it| (it.sequence, it)))?,
            members: input.list(|input| member(input, now))?,
            ..Self::default()
        };
        group.index_names();
        input.end()?;
        Ok(group)
    }
}

/// What a stored group waits for.
pub(crate) struct GroupPosition {
    /// It has not assigned the matching records from these offsets on.
    pub(crate) cursors: StartOffsets,
    /// The earlier records that are not acknowledged.
    pub(crate) references: Vec<(TopicIdPartition, Offset)>,
    pub(crate) members: Vec<SessionKey>,
    /// Whether any member has QoS 1 or 2.
    pub(crate) has_qos: bool,
}

/// Decodes the position of a stored group; `None` if it is corrupt or has no member.
pub(crate) fn group_position(bytes: &Bytes) -> Option<GroupPosition> {
    let group = SharedSubscription::decode(bytes, GroupConfig::default(), Duration::ZERO).ok()?;
    let members = || group.members.values();
    let assigned = members().flat_map(|member| member.assigned.values().map(|it| &it.offer));
    let key = |member: &Member| {
        let properties = &member.properties;
        SessionKey::new(properties.client_id.as_str().into(), &properties.user)
    };
    (!group.members.is_empty()).then(|| GroupPosition {
        cursors: group.backlog.first_unassigned(&StartOffsets::default()),
        references: (group
            .waiting
            .values()
            .chain(assigned)
            .map(|offer| offer.record))
        .collect(),
        members: members().map(key).collect(),
        has_qos: members().any(|member| member.properties.qos > 0),
    })
}

/// Removes the offsets beyond `end_of` from a stored group; `None` if it has none.
pub(crate) fn truncate_group(
    bytes: &Bytes,
    end_of: &dyn Fn(TopicIdPartition) -> Offset,
) -> Option<Bytes> {
    let mut group =
        SharedSubscription::decode(bytes, GroupConfig::default(), Duration::ZERO).ok()?;
    let mut cursors = group.backlog.first_unassigned(&StartOffsets::default());
    let before = group.encode(&cursors);
    cursors.truncate_to(end_of);
    group.qos0_starts.truncate_to(end_of);
    let exists = |offer: &Offer| offer.record.1 < end_of(offer.record.0);
    group.waiting.retain(|_, offer| exists(offer));
    for member in group.members.values_mut() {
        member.assigned.retain(|_, it| exists(&it.offer));
    }
    Some(group.encode(&cursors)).filter(|after| *after != before)
}

/// Makes a stored group accept the next connection of each member, whose session may have returned
/// to an earlier epoch.
pub(crate) fn reset_member_epochs(bytes: &Bytes) -> Option<Bytes> {
    let mut group =
        SharedSubscription::decode(bytes, GroupConfig::default(), Duration::ZERO).ok()?;
    group.members.values_mut().for_each(|it| it.epoch = 0);
    let cursors = group.backlog.first_unassigned(&StartOffsets::default());
    Some(group.encode(&cursors))
}

fn member(input: &mut Input, now: Duration) -> Result<(u64, Member), BadReason> {
    let id = input.u64()?;
    let properties = SharedSubscriptionMember {
        client_id: String::take(input)?,
        user: String::take(input)?,
        host: Field::take(input)?,
        qos: input.u8()?,
        window: input.u16()?,
        expiry_s: input.i64()?.try_into().ok(),
    };
    let mut member = Member::new(properties, input.u64()?, now);
    (member.epoch, member.is_connected) = (input.u32()?, input.u8()? != 0);
    for _ in 0..input.u32()? {
        let (serial, offer, granted) = (input.u64()?, offer(input)?, input.u8()?);
        member.assigned.insert(
            serial,
            Assigned {
                offer,
                granted,
                version: 0,
            },
        );
    }
    Ok((id, member))
}

fn put_offer(offer: &Offer, out: &mut Output) {
    offer.sequence.put(out);
    offer.record.put(out);
    offer.name_hash.put(out);
    offer.qos.put(out);
}

fn offer(input: &mut Input) -> Result<Offer, BadReason> {
    Ok(Offer {
        sequence: input.u64()?,
        record: (TopicIdPartition::take(input)?, Offset(input.u64()?)),
        name_hash: input.u32()?,
        qos: input.u8()?,
        denied_to: Vec::new(),
    })
}
