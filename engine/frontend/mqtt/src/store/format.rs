//! The encoded parts of a stored session: its subscriptions, its progress and its will. Specified
//! in `docs/format/sessions.md`; the version is that of the record that holds them.

use std::net::IpAddr;
use std::rc::Rc;

use bytes::{BufMut, Bytes, BytesMut};
use highwater_coordinator::coding::{Input, put_bytes};
use highwater_coordinator::machine::RecordError;
use highwater_metadata::acl::Identity;
use highwater_protocol_mqtt::{QoS, SubscriptionOptions};
use highwater_types::{Offset, TopicIdPartition};

use crate::mapping::OwnedPublish;
use crate::mapping::offsets::StartOffsets;
use crate::session::coding::{
    list, offsets, partition, put_list, put_offsets, put_partition, text,
};
use crate::session::ledger::Ledger;
use crate::session::{Reference, Subscription, Ticket};

/// One topic filter of a stored session.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StoredSubscription {
    pub(crate) filter: Box<str>,
    /// Without the retain handling, which only affects the SUBSCRIBE.
    pub(crate) options: SubscriptionOptions,
    /// The subscription identifier.
    pub(crate) id: Option<u32>,
    pub(crate) source: Source,
}

/// Where the messages of a subscription come from.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The log, from these offsets or from [`Progress::positions`], whichever is later.
    Log(Rc<StartOffsets>),
    /// The dispatcher of a shared subscription, to the member with this id.
    Member(u64),
}

/// The part of a session that changes with its messages.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// Every matching record below these offsets was sent.
    pub(crate) positions: StartOffsets,
    /// How many offsets were deleted before the session read them.
    pub(crate) deleted_offsets: u64,
    pub(crate) last_packet_id: u16,
    /// The unacknowledged messages in the order of sending, each with whether it has had its PUBREC.
    pub(crate) in_flight: Vec<(Reference, bool)>,
    /// The reads of retained messages: filter, last topic name sent, offsets of the SUBSCRIBE.
    pub(crate) scans: Vec<(String, String, Rc<StartOffsets>)>,
    /// For each member id, the serial below which its assignments were sent.
    pub(crate) members: Vec<(u64, u64)>,
    pub(crate) ledger: Ledger,
}

/// A will, with the client that set it: the ACLs apply again when it is published.
pub(super) struct StoredWill {
    pub(super) message: OwnedPublish,
    pub(super) user: String,
    pub(super) host: IpAddr,
    /// [`Identity::deletion_count`], if the client logged in with a password.
    pub(super) deletion_count: Option<u32>,
}

/// A flag of a will that every level may store, because earlier releases ignore it.
const HAS_PASSWORD: u8 = 1 << 3;
/// A flag of a will that only occurs from level 2 on, because level 1 counts no deletions.
const HAS_DELETION_COUNT: u8 = 1 << 4;

/// Encodes the value of one filter, without the start offsets that `positions` have reached.
pub(crate) fn encode_subscription(subscription: &Subscription, positions: &StartOffsets) -> Bytes {
    let Subscription {
        options,
        id,
        member,
        starts,
        ..
    } = subscription;
    let mut out = BytesMut::new();
    out.put_u8(
        options.qos.level()
            | u8::from(options.no_local) << 2
            | u8::from(options.retain_as_published) << 3
            | u8::from(member.is_some()) << 4,
    );
    out.put_u32(id.unwrap_or(0));
    match member {
        Some(member) => out.put_u64(*member),
        None => put_offsets(&mut out, starts.above(positions)),
    }
    out.freeze()
}

/// Lowers the start offsets in a result of [`encode_subscription`]; `None` if none is too high.
pub(crate) fn truncate_subscription(
    bytes: &Bytes,
    end_of: &dyn Fn(TopicIdPartition) -> Offset,
) -> Option<Bytes> {
    let (mut input, mut out) = (Input(bytes.clone()), BytesMut::new());
    out.put_u8(input.u8().ok().filter(|flags| flags & 1 << 4 == 0)?);
    out.put_u32(input.u32().ok()?);
    let mut starts = offsets(&mut input).ok()?;
    starts.truncate_to(end_of).then(|| {
        put_offsets(&mut out, starts.iter());
        out.freeze()
    })
}

/// Decodes a list of filters, each followed by its value. Empty `bytes` are no subscriptions.
pub(crate) fn decode_subscriptions(bytes: &Bytes) -> Result<Vec<StoredSubscription>, RecordError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let mut input = Input(bytes.clone());
    let subscriptions = list(&mut input, |input| {
        let (filter, flags) = (text(input)?.into(), input.u8()?);
        Ok(StoredSubscription {
            filter,
            options: SubscriptionOptions {
                no_local: flags & 1 << 2 != 0,
                retain_as_published: flags & 1 << 3 != 0,
                ..SubscriptionOptions::new(qos(flags & 3)?)
            },
            id: Some(input.u32()?).filter(|id| *id > 0),
            source: match flags & 1 << 4 {
                0 => Source::Log(Rc::new(offsets(input)?)),
                _ => Source::Member(input.u64()?),
            },
        })
    })?;
    input.end().map(|()| subscriptions)
}

impl Progress {
    pub(crate) fn encode(&self) -> Bytes {
        let (mut out, mut previous) = (BytesMut::with_capacity(128), None);
        put_offsets(&mut out, self.positions.iter());
        out.put_u64(self.deleted_offsets);
        out.put_u16(self.last_packet_id);
        put_list(&mut out, &self.in_flight, |out, (message, is_received)| {
            let Reference {
                packet_id,
                qos,
                retain,
                ticket,
                ..
            } = *message;
            out.put_u16(packet_id);
            out.put_u8(
                qos.level()
                    | u8::from(retain) << 2
                    | u8::from(*is_received) << 3
                    | u8::from(ticket.is_some()) << 4,
            );
            put_partition(out, message.partition);
            out.put_u64(message.offset.0);
            out.put_u32(message.checksum);
            if let Some(Ticket { member, serial }) = ticket {
                out.put_u64(member);
                out.put_u64(serial);
            }
        });
        put_list(&mut out, &self.scans, |out, (filter, after, starts)| {
            put_bytes(out, filter.as_bytes());
            put_bytes(out, after.as_bytes());
            // The query for retained messages needs an offset for every partition, also a 0.
            put_starts(out, Rc::clone(starts), &mut previous);
        });
        put_list(&mut out, &self.members, |out, (member, sent_below)| {
            out.put_u64(*member);
            out.put_u64(*sent_below);
        });
        self.ledger.encode(&mut out);
        out.freeze()
    }

    /// Empty `bytes` are the progress of a new session.
    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, RecordError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let (input, mut previous) = (&mut Input(bytes.clone()), Rc::default());
        let progress = Self {
            positions: offsets(input)?,
            deleted_offsets: input.u64()?,
            last_packet_id: input.u16()?,
            in_flight: list(input, in_flight)?,
            scans: list(input, |input| {
                Ok((text(input)?, text(input)?, starts(input, &mut previous)?))
            })?,
            members: list(input, |input| Ok((input.u64()?, input.u64()?)))?,
            ledger: Ledger::decode(input)?,
        };
        input.end().map(|()| progress)
    }

    /// The serial below which the assignments of `member` were sent.
    pub(crate) fn sent_below(&self, member: u64) -> u64 {
        self.members
            .iter()
            .find(|(id, _)| *id == member)
            .map_or(0, |(_, serial)| *serial)
    }
}

fn in_flight(input: &mut Input) -> Result<(Reference, bool), RecordError> {
    let (packet_id, flags) = (input.u16()?, input.u8()?);
    let message = Reference {
        packet_id,
        qos: qos(flags & 3)?,
        retain: flags & 1 << 2 != 0,
        partition: partition(input)?,
        offset: Offset(input.u64()?),
        checksum: input.u32()?,
        ticket: match flags & 1 << 4 {
            0 => None,
            _ => Some(Ticket {
                member: input.u64()?,
                serial: input.u64()?,
            }),
        },
    };
    Ok((message, flags & 1 << 3 != 0))
}

pub(crate) fn encode_will(will: &highwater_protocol_mqtt::Will<'_>, who: &Identity) -> Bytes {
    let mut out = BytesMut::new();
    let login = match (who.credential, who.deletion_count) {
        (None, _) => 0,
        (Some(_), 0) => HAS_PASSWORD,
        (Some(_), _) => HAS_PASSWORD | HAS_DELETION_COUNT,
    };
    out.put_u8(will.qos.level() | u8::from(will.retain) << 2 | login);
    for part in [
        will.topic.as_bytes(),
        will.properties.as_bytes(),
        will.payload,
        who.user().as_bytes(),
    ] {
        put_bytes(&mut out, part);
    }
    put_host(&mut out, who.host);
    if login & HAS_DELETION_COUNT != 0 {
        out.put_u32(who.deletion_count);
    }
    out.freeze()
}

pub(super) fn decode_will(bytes: &Bytes) -> Result<StoredWill, RecordError> {
    let mut input = Input(bytes.clone());
    let flags = input.u8()?;
    let message = OwnedPublish {
        qos: qos(flags & 3)?,
        retain: flags & 1 << 2 != 0,
        topic: text(&mut input)?.into(),
        properties: input.bytes()?[..].into(),
        payload: input.bytes()?[..].into(),
    };
    let will = StoredWill {
        message,
        user: text(&mut input)?,
        host: host(&mut input)?,
        deletion_count: match flags & HAS_DELETION_COUNT {
            0 => (flags & HAS_PASSWORD != 0).then_some(0),
            _ => Some(input.u32()?),
        },
    };
    input.end().map(|()| will)
}

pub(crate) fn put_host(out: &mut BytesMut, host: IpAddr) {
    out.put_slice(&match host {
        IpAddr::V4(address) => address.to_ipv6_mapped().octets(),
        IpAddr::V6(address) => address.octets(),
    });
}

pub(crate) fn host(input: &mut Input) -> Result<IpAddr, RecordError> {
    Ok(IpAddr::from(input.id()?).to_canonical())
}

/// The filters of one SUBSCRIBE share their offsets, so one byte stands for those of the `previous`
/// filter.
fn put_starts(
    out: &mut BytesMut,
    starts: Rc<StartOffsets>,
    previous: &mut Option<Rc<StartOffsets>>,
) {
    let is_new = previous.as_ref().is_none_or(|previous| *previous != starts);
    out.put_u8(is_new.into());
    if is_new {
        put_offsets(out, starts.iter());
    }
    *previous = Some(starts);
}

fn starts(
    input: &mut Input,
    previous: &mut Rc<StartOffsets>,
) -> Result<Rc<StartOffsets>, RecordError> {
    if input.u8()? != 0 {
        *previous = Rc::new(offsets(input)?);
    }
    Ok(Rc::clone(previous))
}

fn qos(level: u8) -> Result<QoS, RecordError> {
    QoS::from_level(level).ok_or(RecordError::Corrupt)
}

#[cfg(test)]
mod tests;
