//! The stored state of a shared subscription. Specified in `docs/format/sessions.md`.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_coordinator::coding::{Input, put_bytes};
use highwater_coordinator::machine::RecordError;
use highwater_types::{Offset, TopicIdPartition, plant};

use super::assign::RESERVED_SERIALS;
use super::member::{Assigned, Member, Offer};
use super::{Backlog, GroupConfig, SharedSubscription};
use crate::mapping::offsets::StartOffsets;
use crate::peer::SharedSubscriptionMember;
use crate::session::coding::{
    list, offsets, partition, put_list, put_offsets, put_partition, text,
};
use crate::store::format::{host, put_host};

impl SharedSubscription {
    /// `cursors` is the result of [`Backlog::first_unassigned`].
    pub(in crate::shared_subscription) fn encode(&self, cursors: &StartOffsets) -> Bytes {
        let mut out = BytesMut::new();
        put_offsets(&mut out, cursors.iter());
        put_offsets(&mut out, self.qos0_starts.iter());
        out.put_u8((self.has_connected_members() && !self.config.saves_first(0, 0)).into());
        out.put_u64(self.next_sequence);
        put_list(&mut out, self.waiting.values(), put_offer);
        put_list(&mut out, &self.members, |out, (id, member)| {
            let SharedSubscriptionMember {
                client_id,
                user,
                host,
                qos,
                window,
                expiry_s,
            } = &member.properties;
            out.put_u64(*id);
            put_bytes(out, client_id.as_bytes());
            put_bytes(out, user.as_bytes());
            put_host(out, *host);
            out.put_u8(*qos);
            out.put_u16(*window);
            out.put_i64(expiry_s.map_or(-1, i64::from));
            let reserved = RESERVED_SERIALS;
            plant!("share-reuses-serials" => let reserved = 0);
            out.put_u64(member.next_serial.saturating_add(reserved));
            out.put_u32(member.epoch);
            out.put_u8(member.is_connected.into());
            put_list(out, &member.assigned, |out, (serial, assigned)| {
                out.put_u64(*serial);
                put_offer(out, &assigned.offer);
                out.put_u8(assigned.granted);
            });
        });
        out.freeze()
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
        let input = &mut Input(bytes.clone());
        let mut group = Self {
            config,
            backlog: Backlog::new(offsets(input)?),
            qos0_starts: offsets(input)?,
            has_unsaved_qos0: input.u8()? != 0,
            next_sequence: input.u64()?,
            waiting: list(input, offer)?
                .into_iter()
                .map(|it| (it.sequence, it))
                .collect(),
            members: list(input, |input| member(input, now))?
                .into_iter()
                .collect(),
            ..Self::default()
        };
        group.index_names();
        input.end().map(|()| group)
    }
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

fn member(input: &mut Input, now: Duration) -> Result<(u64, Member), RecordError> {
    let id = input.u64()?;
    let properties = SharedSubscriptionMember {
        client_id: text(input)?,
        user: text(input)?,
        host: host(input)?,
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

fn put_offer(out: &mut BytesMut, offer: &Offer) {
    out.put_u64(offer.sequence);
    put_partition(out, offer.record.0);
    out.put_u64(offer.record.1.0);
    out.put_u32(offer.name_hash);
    out.put_u8(offer.qos);
}

fn offer(input: &mut Input) -> Result<Offer, RecordError> {
    Ok(Offer {
        sequence: input.u64()?,
        record: (partition(input)?, Offset(input.u64()?)),
        name_hash: input.u32()?,
        qos: input.u8()?,
        denied_to: Vec::new(),
    })
}
