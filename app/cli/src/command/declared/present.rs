//! Reads what a cluster has, from Highwater or from Apache Kafka.

use std::collections::{BTreeMap, BTreeSet};

use highwater_client::admin::{bridges, mapping};
use highwater_client::kafka::{Client, ClientError, ConfigResource};
use highwater_metadata::acl::ResourceType;
use highwater_metadata::mapping::RULES_SETTING;
use highwater_metadata::quotas::QuotaKey;
use highwater_metadata::settings::{Update, broker_key, group_key, is_secret_key, topic_key};
use highwater_protocol_admin::links::LinkStatus;
use highwater_types::{LinkLogin, Omission, StateKind};

use super::declaration::{Declaration, Link, Located, Login, Named, Topic, Value};
use super::parse::{FindKey, can_declare, canonical};
use crate::command::acl;
use crate::command::failure::Failure;

#[derive(Default)]
pub(super) struct Present {
    pub(super) is_highwater: bool,
    pub(super) declaration: Declaration,
    /// What a file cannot declare. It is neither dumped nor removed.
    pub(super) omissions: Vec<Omission>,
    /// The topics that pull links own. They are not in `declaration`.
    pub(super) mirrored: BTreeSet<String>,
    pub(super) links: BTreeMap<String, LinkStatus>,
}

impl Present {
    pub(super) fn read(client: &mut Client) -> Result<Self, Failure> {
        let mut present = Self {
            is_highwater: client.is_highwater()?,
            ..Self::default()
        };
        // The links come first, because they decide which topics are mirrored.
        for kind in StateKind::ALL.into_iter().rev() {
            match kind {
                StateKind::BrokerSettings => present.read_settings(client)?,
                StateKind::Links | StateKind::Bridges | StateKind::MappingRules
                    if !present.is_highwater => {}
                StateKind::Links => present.read_links(client)?,
                StateKind::Bridges => present.read_bridges(client)?,
                StateKind::MappingRules => {
                    present.declaration.rules =
                        mapping::configured(client)?.as_slice().to_vec().into();
                }
                StateKind::Quotas => present.read_quotas(client)?,
                StateKind::Acls => present.read_acls(client)?,
                StateKind::Users => {
                    let names = client.users()?.into_keys();
                    present.declaration.users = names.map(|name| (name, None.into())).collect();
                }
                StateKind::GroupSettings => present.read_groups(client)?,
                StateKind::TopicSettings => present.read_topics(client)?,
                // Clients write these.
                StateKind::Records
                | StateKind::Transactions
                | StateKind::Deletions
                | StateKind::GroupOffsets
                | StateKind::ShareGroups
                | StateKind::RetainedMessages
                | StateKind::Sessions => {}
            }
        }
        Ok(present)
    }

    /// Fills in the secrets that are equal to those of `wanted`.
    pub(super) fn learn_secrets(
        &mut self,
        client: &mut Client,
        wanted: &Declaration,
    ) -> Result<(), ClientError> {
        let own = &mut self.declaration;
        for (name, password) in &mut own.users {
            if let Some(Some(secret)) = wanted.users.get(name).map(|it| &it.value)
                && client.has_password(name, secret)?
            {
                password.value = Some(secret.clone());
            }
        }
        for (name, setting) in &mut own.settings {
            if let Some(Value::Secret(Some(secret))) = wanted.settings.get(name).map(|it| &it.value)
                && client.has_secret_setting(name, secret)?
            {
                setting.value = Value::Secret(Some(secret.clone()));
            }
        }
        for (name, link) in &mut own.links {
            if let Some(Link { definition, .. }) = wanted.links.get(name).map(|it| &it.value)
                && definition.has_secrets()
                && client.has_link(definition)?
            {
                link.value.definition = definition.clone();
            }
        }
        Ok(())
    }

    fn read_settings(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let mut overrides = client.overrides(&[ConfigResource::AllBrokers])?.remove(0);
        overrides.retain(|name, _| name != RULES_SETTING && name != bridges::SETTING);
        let owner = ConfigResource::AllBrokers;
        self.declaration.settings =
            self.settings(owner, overrides, (StateKind::BrokerSettings, broker_key));
        Ok(())
    }

    fn read_links(&mut self, client: &mut Client) -> Result<(), ClientError> {
        for status in client.links()? {
            let definition = status.definition.clone();
            if !definition.is_push() {
                self.mirrored
                    .extend(status.partitions().map(|it| it.topic.clone()));
            }
            let login = if definition.login == LinkLogin::default() {
                Login::Unset
            } else {
                Login::Hidden
            };
            let (name, link) = (
                definition.name.clone(),
                Link {
                    definition,
                    login,
                    has_other_destination: status.has_other_destination(),
                },
            );
            self.declaration.links.insert(name.clone(), link.into());
            self.links.insert(name, status);
        }
        Ok(())
    }

    fn read_bridges(&mut self, client: &mut Client) -> Result<(), ClientError> {
        for text in bridges::definitions(client)? {
            let text = Vec::from_iter(text.split_whitespace()).join(" ");
            (self.declaration.bridges).insert(bridges::name_of(&text).to_owned(), text.into());
        }
        Ok(())
    }

    fn read_quotas(&mut self, client: &mut Client) -> Result<(), ClientError> {
        for (entity, values) in client.quotas()? {
            for (name, value) in values {
                let key = QuotaKey::ALL.into_iter().find(|key| key.name() == name);
                match key.filter(|key| key.check(&entity, value).is_ok()) {
                    Some(key) => {
                        let quotas = self.declaration.quotas.entry(entity.clone());
                        quotas.or_default().insert(key, value);
                    }
                    None => self.omit(StateKind::Quotas, format!("{name}={value} of {entity}")),
                }
            }
        }
        Ok(())
    }

    fn read_acls(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let own = ResourceType::OWN
            .into_iter()
            .filter(|_| self.is_highwater)
            .map(Some);
        for kind in Vec::from_iter(own.chain([None])) {
            let acls = match client.acls(kind) {
                Err(error) if error.is_security_disabled() => Vec::new(),
                acls => acls?,
            };
            for acl in acls {
                if can_declare(&acl) {
                    self.declaration.acls.insert(acl);
                } else {
                    self.omit(StateKind::Acls, acl::to_text(&acl));
                }
            }
        }
        Ok(())
    }

    fn read_groups(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let names = client.configured_groups()?;
        let owners = Vec::from_iter(names.iter().map(|name| ConfigResource::Group(name)));
        for ((name, owner), overrides) in names.iter().zip(&owners).zip(client.overrides(&owners)?)
        {
            let settings = self.settings(*owner, overrides, (StateKind::GroupSettings, group_key));
            if !settings.is_empty() {
                self.declaration
                    .groups
                    .insert(name.clone(), settings.into());
            }
        }
        Ok(())
    }

    fn read_topics(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let mut topics = Vec::from_iter(client.cluster()?.topics.into_values());
        topics.retain(|it| {
            !it.internal && !it.name.starts_with("__") && !self.mirrored.contains(&it.name)
        });
        let owners = Vec::from_iter(
            topics
                .iter()
                .map(|topic| ConfigResource::Topic(&topic.name)),
        );
        for ((topic, owner), overrides) in
            topics.iter().zip(&owners).zip(client.overrides(&owners)?)
        {
            // A partition has further replicas while it moves.
            let replicas = topic.partitions.iter().map(|it| it.replicas.len()).min();
            let declared = Topic {
                partitions: i32::try_from(topic.partitions.len())
                    .ok()
                    .filter(|count| *count > 0),
                replicas: replicas.and_then(|count| count.try_into().ok()),
                settings: self.settings(*owner, overrides, (StateKind::TopicSettings, topic_key)),
            };
            self.declaration
                .topics
                .insert(topic.name.clone(), declared.into());
        }
        Ok(())
    }

    /// Those `overrides` of `owner` that Highwater accepts.
    fn settings(
        &mut self,
        owner: ConfigResource<'_>,
        overrides: BTreeMap<String, Option<String>>,
        (kind, find): (StateKind, FindKey),
    ) -> Named<Value> {
        let mut settings = Named::new();
        // A reassignment sets and removes its throttles.
        for (name, text) in overrides
            .into_iter()
            .filter(|(name, _)| !name.contains(".throttled."))
        {
            let value = find(&name)
                .map_err(|why| why.to_string())
                .and_then(|key| match text {
                    _ if kind == StateKind::BrokerSettings
                        && matches!(key.update, Update::AtStart) =>
                    {
                        Err("it belongs in the settings file".to_owned())
                    }
                    _ if is_secret_key(&name) => Ok(Value::Secret(None)),
                    Some(text) => canonical(key, &text).map(Value::Plain),
                    None => Err("the broker hides its value".to_owned()),
                });
            match value {
                Ok(value) => drop(settings.insert(name, Located::from(value))),
                Err(why) => self.omit(kind, format!("{name} of {owner}: {why}")),
            }
        }
        settings
    }

    fn omit(&mut self, kind: StateKind, detail: String) {
        self.omissions.push(Omission::new(kind, detail));
    }
}
