//! The owner of a quota: a user, a client id, a user with a client id, or an IP address.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use super::QuotaError;

/// The maximum length of a user name or client id in an entity, in bytes.
pub const ENTITY_NAME_BYTES_MAX: usize = 1024;

/// The type of one component of an entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityType {
    /// The name of a principal, without `User:`.
    User,
    /// The client id of a Kafka request or an MQTT connection.
    ClientId,
    /// The address that a client connects from.
    Ip,
}

impl EntityType {
    /// All types, in the order of an entity's components.
    pub const ALL: [Self; 3] = [Self::User, Self::ClientId, Self::Ip];

    /// The type's name in Kafka's protocol.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::User => "user",
            Self::ClientId => "client-id",
            Self::Ip => "ip",
        }
    }

    pub(super) fn parse(name: &str) -> Result<Self, QuotaError> {
        let found = Self::ALL
            .into_iter()
            .find(|entity_type| entity_type.name() == name);
        found.ok_or_else(|| QuotaError::UnknownEntityType(name.to_owned()))
    }
}

/// The name in one component of an entity.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EntityName {
    /// Each user, client id or address that has no quota of its own.
    Default,
    /// Exactly this one.
    Exact(Arc<str>),
}

impl EntityName {
    /// The name as in Kafka's protocol, where null means the default.
    #[must_use]
    pub fn as_option(&self) -> Option<&str> {
        match self {
            Self::Default => None,
            Self::Exact(name) => Some(name),
        }
    }
}

/// A valid combination of components: at least one, and an IP address only by itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaEntity {
    /// Indexed by [`EntityType`]. An address is in canonical form.
    names: [Option<EntityName>; 3],
}

impl QuotaEntity {
    /// Builds an entity from pairs of a type's name and a name, where `None` is the default.
    ///
    /// # Errors
    /// [`QuotaError`] if a component or the combination is invalid.
    pub fn parse<'a>(
        components: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<Self, QuotaError> {
        let mut names = [None, None, None];
        for (entity_type, name) in components {
            let entity_type = EntityType::parse(entity_type)?;
            let name = name.map_or(Ok(EntityName::Default), |name| exact(entity_type, name))?;
            if names[entity_type as usize].replace(name).is_some() {
                return Err(QuotaError::DuplicateEntityType(entity_type.name()));
            }
        }
        match names {
            [None, None, None] => Err(QuotaError::EmptyEntity),
            [None, None, Some(_)] | [_, _, None] => Ok(Self { names }),
            [_, _, Some(_)] => Err(QuotaError::IpWithOtherType),
        }
    }

    /// The component of type `entity_type`, if the entity has one.
    #[must_use]
    pub fn get(&self, entity_type: EntityType) -> Option<&EntityName> {
        self.names[entity_type as usize].as_ref()
    }

    /// The entity's components: one or two.
    pub fn components(&self) -> impl Iterator<Item = (EntityType, &EntityName)> {
        let types = EntityType::ALL.into_iter();
        types.filter_map(|entity_type| Some((entity_type, self.get(entity_type)?)))
    }

    /// The entity of an address; `None` gives the default.
    pub(super) fn of_ip(ip: Option<IpAddr>) -> Self {
        let name = ip.map_or(EntityName::Default, ip_name);
        let names = [None, None, Some(name)];
        Self { names }
    }

    /// The eight entities that may apply to a client, the most specific first.
    pub(super) fn by_precedence(user: &str, client_id: &str) -> impl Iterator<Item = Self> {
        let choices = |name: &str| {
            let exact = EntityName::Exact(name.into());
            [Some(exact), Some(EntityName::Default), None]
        };
        let client_ids = choices(client_id);
        let with_each_client_id = move |user: Option<EntityName>| {
            client_ids.clone().map(|client_id| Self {
                names: [user.clone(), client_id, None],
            })
        };
        // The ninth combination has no component.
        let all = choices(user).into_iter().flat_map(with_each_client_id);
        all.take(8)
    }
}

/// For example `user "alice", default client-id`.
impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (entity_type, name)) in self.components().enumerate() {
            let (comma, entity_type) = (if index == 0 { "" } else { ", " }, entity_type.name());
            match name {
                EntityName::Default => write!(f, "{comma}default {entity_type}")?,
                EntityName::Exact(name) => write!(f, "{comma}{entity_type} {name:?}")?,
            }
        }
        Ok(())
    }
}

/// Validates a name. Unlike Kafka, this accepts no host names: brokers could resolve them
/// differently.
pub(super) fn exact(entity_type: EntityType, name: &str) -> Result<EntityName, QuotaError> {
    if !(1..=ENTITY_NAME_BYTES_MAX).contains(&name.len()) {
        return Err(QuotaError::NameLength(entity_type.name()));
    }
    match entity_type {
        EntityType::User | EntityType::ClientId => Ok(EntityName::Exact(name.into())),
        EntityType::Ip => match name.parse() {
            Ok(ip) => Ok(ip_name(ip)),
            Err(_) => Err(QuotaError::InvalidIp(name.to_owned())),
        },
    }
}

/// An IPv4 client of an IPv6 listener has the same name as on an IPv4 listener.
fn ip_name(ip: IpAddr) -> EntityName {
    EntityName::Exact(ip.to_canonical().to_string().into())
}
