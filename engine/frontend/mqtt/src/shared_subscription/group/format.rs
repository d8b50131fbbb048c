//! The stored state of a shared subscription. Specified in `docs/format/sessions.md`.

use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_coordinator::coding::{Input, put_bytes};
use highwater_coordinator::machine::RecordError;
use highwater_types::{Offset, TopicIdPartition};

use super::SharedSubscription;
use super::member::{Assigned, Member, Offer};
use crate::peer::SharedSubscriptionMember;
use crate::session::coding::{
    list, offsets, partition, put_list, put_offsets, put_partition, text,
};
use crate::store::format::{host, put_host};

impl SharedSubscription {
    pub(in crate::shared_subscription) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        put_offsets(&mut out, self.cursors.iter());
        put_offsets(&mut out, self.qos0_starts.iter());
        put_list(&mut out, &self.returned, |out, (record, offer)| {
            put_record(out, *record, offer.qos)
        });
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
            out.put_u64(member.next_serial);
            out.put_u32(member.epoch);
            out.put_u8(member.is_connected.into());
            put_list(out, &member.assigned, |out, (serial, assigned)| {
                out.put_u64(*serial);
                put_record(out, assigned.record, assigned.offer.qos);
                out.put_u8(assigned.granted);
            });
        });
        out.freeze()
    }

    /// Empty `bytes` are a new group. The members' timeouts start at `now`.
    pub(in crate::shared_subscription) fn decode(
        bytes: &Bytes,
        now: Duration,
    ) -> Result<Self, RecordError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let input = &mut Input(bytes.clone());
        let group = Self {
            cursors: offsets(input)?,
            qos0_starts: offsets(input)?,
            returned: list(input, record)?.into_iter().collect(),
            members: list(input, |input| member(input, now))?
                .into_iter()
                .collect(),
            ..Self::default()
        };
        input.end().map(|()| group)
    }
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
        let (serial, (record, offer), granted) = (input.u64()?, record(input)?, input.u8()?);
        member.assigned.insert(
            serial,
            Assigned {
                record,
                offer,
                granted,
                version: 0,
            },
        );
    }
    Ok((id, member))
}

fn put_record(out: &mut BytesMut, (partition, offset): (TopicIdPartition, Offset), qos: u8) {
    put_partition(out, partition);
    out.put_u64(offset.0);
    out.put_u8(qos);
}

fn record(input: &mut Input) -> Result<((TopicIdPartition, Offset), Offer), RecordError> {
    Ok((
        (partition(input)?, Offset(input.u64()?)),
        Offer::new(input.u8()?),
    ))
}
