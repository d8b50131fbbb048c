//! The encoded parts of a stored session: its subscriptions, its progress and its will. Specified
//! in `docs/format/sessions.md`; the version is that of the record that holds them.

use std::net::IpAddr;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use highwater_broker::StoredLogin;
use highwater_codec::{BadReason, Field, Input, Output};
use highwater_coordinator::machine::RecordError;
use highwater_metadata::acl::Identity;
use highwater_protocol_mqtt::{QoS, SubscriptionOptions};
use highwater_runtime::ChainIds;
use highwater_sasl::{CredentialTag, TokenKey};
use highwater_types::{Offset, TopicIdPartition};

use crate::mapping::OwnedPublish;
use crate::mapping::offsets::StartOffsets;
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
    /// The rest of an imported queue follows, without packet ids.
    pub(crate) in_flight: Vec<(Reference, bool)>,
    /// The reads of retained messages: filter, last topic name sent, offsets of the SUBSCRIBE.
    pub(crate) scans: Vec<(String, String, Rc<StartOffsets>)>,
    /// For each member id, the serial below which its assignments were sent.
    pub(crate) members: Vec<(u64, u64)>,
    pub(crate) ledger: Ledger,
}

/// A will, with the client that set it: its credentials and the ACLs are checked again when it is
/// published.
pub(super) struct StoredWill {
    pub(super) message: OwnedPublish,
    pub(super) user: String,
    pub(super) host: IpAddr,
    pub(super) login: StoredLogin,
}

/// A flag of a will: its client logged in with a password.
const HAS_PASSWORD: u8 = 1 << 3;
/// A flag of a will: the deletion count of its user follows.
const HAS_DELETION_COUNT: u8 = 1 << 4;
/// A flag of a will: the key of its client's token follows.
const HAS_TOKEN_KEY: u8 = 1 << 5;
/// A flag of a will: the chain of its client's certificate follows.
const HAS_CERTIFICATE: u8 = 1 << 6;
/// A flag of a will: it ends with the tag of the password, which a re-authentication overwrites.
const HAS_PASSWORD_TAG: u8 = 1 << 7;

/// Encodes the value of one filter, without the start offsets that `positions` have reached.
pub(crate) fn encode_subscription(subscription: &Subscription, positions: &StartOffsets) -> Bytes {
    let Subscription {
        options,
        id,
        member,
        starts,
        ..
    } = subscription;
    let mut out = Output::new();
    let flags = options.qos.level()
        | u8::from(options.no_local) << 2
        | u8::from(options.retain_as_published) << 3
        | u8::from(member.is_some()) << 4;
    flags.put(&mut out);
    id.unwrap_or(0).put(&mut out);
    match member {
        Some(member) => member.put(&mut out),
        None => put_offsets(&mut out, starts.above(positions)),
    }
    out.into_bytes()
}

/// Lowers the start offsets in a result of [`encode_subscription`]; `None` if none is too high.
pub(crate) fn truncate_subscription(
    bytes: &Bytes,
    end_of: &dyn Fn(TopicIdPartition) -> Offset,
) -> Option<Bytes> {
    let mut input = Input::new(bytes.clone());
    let mut out = Output::new();
    let flags = input.u8().ok().filter(|flags| flags & 1 << 4 == 0)?;
    flags.put(&mut out);
    input.u32().ok()?.put(&mut out);
    let mut starts = offsets(&mut input).ok()?;
    starts.truncate_to(end_of).then(|| {
        put_offsets(&mut out, starts.iter());
        out.into_bytes()
    })
}

/// Decodes a list of filters, each followed by its value. Empty `bytes` are no subscriptions.
pub(crate) fn decode_subscriptions(bytes: &Bytes) -> Result<Vec<StoredSubscription>, RecordError> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let mut input = Input::new(bytes.clone());
    let subscriptions = input.list(|input| {
        let (filter, flags) = (String::take(input)?.into(), input.u8()?);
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
    input.end()?;
    Ok(subscriptions)
}

impl Progress {
    pub(crate) fn encode(&self) -> Bytes {
        let mut out = Output::new();
        let mut previous = None;
        put_offsets(&mut out, self.positions.iter());
        self.deleted_offsets.put(&mut out);
        self.last_packet_id.put(&mut out);
        out.put_list(&self.in_flight, |(message, is_received), out| {
            let Reference {
                packet_id,
                qos,
                retain,
                ticket,
                ..
            } = *message;
            packet_id.put(out);
            let flags = qos.level()
                | u8::from(retain) << 2
                | u8::from(*is_received) << 3
                | u8::from(ticket.is_some()) << 4;
            flags.put(out);
            message.partition.put(out);
            message.offset.0.put(out);
            message.checksum.put(out);
            if let Some(Ticket { member, serial }) = ticket {
                member.put(out);
                serial.put(out);
            }
        });
        out.put_list(&self.scans, |(filter, after, starts), out| {
            out.put_bytes(filter.as_bytes());
            out.put_bytes(after.as_bytes());
            // The query for retained messages needs an offset for every partition, also a 0.
            put_starts(out, Rc::clone(starts), &mut previous);
        });
        self.members.put(&mut out);
        self.ledger.encode(&mut out);
        out.into_bytes()
    }

    /// Empty `bytes` are the progress of a new session.
    pub(crate) fn decode(bytes: &Bytes) -> Result<Self, RecordError> {
        if bytes.is_empty() {
            return Ok(Self::default());
        }
        let input = &mut Input::new(bytes.clone());
        let mut previous = Rc::default();
        let progress = Self {
            positions: offsets(input)?,
            deleted_offsets: input.u64()?,
            last_packet_id: input.u16()?,
            in_flight: input.list(in_flight)?,
            scans: input.list(|input| {
                Ok((
                    String::take(input)?,
                    String::take(input)?,
                    starts(input, &mut previous)?,
                ))
            })?,
            members: Field::take(input)?,
            ledger: Ledger::decode(input)?,
        };
        input.end()?;
        Ok(progress)
    }

    /// The serial below which the assignments of `member` were sent.
    pub(crate) fn sent_below(&self, member: u64) -> u64 {
        self.members
            .iter()
            .find(|(id, _)| *id == member)
            .map_or(0, |(_, serial)| *serial)
    }
}

fn in_flight(input: &mut Input) -> Result<(Reference, bool), BadReason> {
    let (packet_id, flags) = (input.u16()?, input.u8()?);
    let message = Reference {
        packet_id,
        qos: qos(flags & 3)?,
        retain: flags & 1 << 2 != 0,
        partition: TopicIdPartition::take(input)?,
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

pub(crate) fn encode_will(
    will: &highwater_protocol_mqtt::Will<'_>,
    who: &Identity,
    login: &StoredLogin,
) -> Bytes {
    let mut out = Output::new();
    let deletion_count = login.deletion_count.filter(|count| *count > 0);
    let present = [
        login.deletion_count.map(|_| HAS_PASSWORD),
        deletion_count.map(|_| HAS_DELETION_COUNT),
        login.token_key.map(|_| HAS_TOKEN_KEY),
        login.certificate.as_ref().map(|_| HAS_CERTIFICATE),
        login.password.map(|_| HAS_PASSWORD_TAG),
    ];
    let flags =
        will.qos.level() | u8::from(will.retain) << 2 | present.iter().flatten().sum::<u8>();
    flags.put(&mut out);
    for part in [
        will.topic.as_bytes(),
        will.properties.as_bytes(),
        will.payload,
        who.user().as_bytes(),
    ] {
        out.put_bytes(part);
    }
    who.host.put(&mut out);
    if let Some(count) = deletion_count {
        count.put(&mut out);
    }
    if let Some(key) = login.token_key {
        (key.id, key.used_ms).put(&mut out);
    }
    if let Some((listener, chain)) = &login.certificate {
        listener.put(&mut out);
        chain.trusted_by.put(&mut out);
        chain.revoked_by.put(&mut out);
    }
    if let Some(tag) = login.password {
        tag.0.put(&mut out);
    }
    out.into_bytes()
}

pub(super) fn decode_will(bytes: &Bytes) -> Result<StoredWill, RecordError> {
    let mut input = Input::new(bytes.clone());
    let flags = input.u8()?;
    let message = OwnedPublish {
        qos: qos(flags & 3)?,
        retain: flags & 1 << 2 != 0,
        topic: String::take(&mut input)?.into(),
        properties: Bytes::take(&mut input)?[..].into(),
        payload: Bytes::take(&mut input)?[..].into(),
    };
    let will = StoredWill {
        message,
        user: String::take(&mut input)?,
        host: Field::take(&mut input)?,
        login: stored_login(flags, &mut input)?,
    };
    input.end()?;
    Ok(will)
}

fn stored_login(flags: u8, input: &mut Input) -> Result<StoredLogin, BadReason> {
    let mut login = StoredLogin::default();
    if flags & HAS_DELETION_COUNT != 0 {
        login.deletion_count = Some(input.u32()?);
    } else if flags & HAS_PASSWORD != 0 {
        login.deletion_count = Some(0);
    }
    if flags & HAS_TOKEN_KEY != 0 {
        let (id, used_ms) = Field::take(input)?;
        login.token_key = Some(TokenKey { id, used_ms });
    }
    if flags & HAS_CERTIFICATE != 0 {
        let listener = Field::take(input)?;
        let chain = ChainIds {
            trusted_by: Field::take(input)?,
            revoked_by: Field::take(input)?,
        };
        login.certificate = Some((listener, Arc::new(chain)));
    }
    if flags & HAS_PASSWORD_TAG != 0 {
        login.password = Some(CredentialTag(Field::take(input)?));
    }
    Ok(login)
}

pub(crate) fn put_offsets(
    out: &mut Output,
    offsets: impl IntoIterator<Item = (TopicIdPartition, Offset)>,
) {
    out.put_list(offsets, |it, out| it.put(out));
}

pub(crate) fn offsets(input: &mut Input) -> Result<StartOffsets, BadReason> {
    input.list(|input| Ok((TopicIdPartition::take(input)?, Offset(input.u64()?))))
}

/// The filters of one SUBSCRIBE share their offsets, so one byte stands for those of the `previous`
/// filter.
fn put_starts(out: &mut Output, starts: Rc<StartOffsets>, previous: &mut Option<Rc<StartOffsets>>) {
    let is_new = previous.as_ref().is_none_or(|previous| *previous != starts);
    is_new.put(out);
    if is_new {
        put_offsets(out, starts.iter());
    }
    *previous = Some(starts);
}

fn starts(
    input: &mut Input,
    previous: &mut Rc<StartOffsets>,
) -> Result<Rc<StartOffsets>, BadReason> {
    if input.u8()? != 0 {
        *previous = Rc::new(offsets(input)?);
    }
    Ok(Rc::clone(previous))
}

fn qos(level: u8) -> Result<QoS, BadReason> {
    QoS::from_level(level).ok_or(BadReason::Tag(level))
}

#[cfg(test)]
mod tests;
