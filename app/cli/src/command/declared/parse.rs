//! Reads a declared file, and checks all that needs no cluster. Specified in `docs/operators/apply.md`.

use std::env;
use std::ffi::OsString;
use std::path::Path;

use highwater_client::admin::acl::{self, Operations, Resource};
use highwater_client::admin::{bridges, quota};
use highwater_client::login::read_secret;
use highwater_metadata::USER_NAME_BYTES_MAX;
use highwater_metadata::acl::{Acl, Permission};
use highwater_metadata::bridges::BridgeDefinition;
use highwater_metadata::mapping::{RULES_SETTING, Rules};
use highwater_metadata::quotas::QuotaKey;
use highwater_metadata::settings::{
    Key, SettingError, SettingsLimits, broker_key, group_key, is_secret_key, topic_key,
};
use highwater_types::{LinkDirection, Secret, is_padded};

use super::declaration::{Declaration, Link, Login, Named, Problem, Topic, Value};
use super::source::{Item, Source};
use crate::command::failure::Failure;
use crate::command::link;
use crate::units::ByteRate;
use crate::units::setting::to_plain;

/// Finds a setting of topics, of groups or of brokers.
pub(super) type FindKey = fn(&str) -> Result<&'static Key, SettingError>;

/// The options of `link add` that take a value, and those that do not.
const LINK_OPTIONS: [&str; 8] = [
    "to",
    "from",
    "topics",
    "down",
    "groups",
    "prefix",
    "compression",
    "rate",
];
const LINK_FLAGS: [&str; 3] = ["drop-oldest", "keep-settings", "keep-records"];

const SECRET: &str =
    "{ file = \"PATH\" }, { env = \"VARIABLE\" }, or {} to keep the present secret";

struct Parser<'a> {
    source: &'a Source,
    /// The client configuration of this cluster, which no link may send to another.
    own_config: Option<&'a Path>,
    declaration: Declaration,
    problems: Vec<Problem>,
}

pub(super) fn parse(source: &Source, own_config: Option<&Path>) -> Result<Declaration, Failure> {
    let mut parser = Parser {
        source,
        own_config,
        declaration: Declaration::default(),
        problems: Vec::new(),
    };
    let parsed =
        (source.document()).and_then(|document| parser.add_all(Item::new("the file", &document)));
    parser.problems.extend(parsed.err());
    if parser.problems.is_empty() {
        Ok(parser.declaration)
    } else {
        Err(source.failure(parser.problems))
    }
}

impl Parser<'_> {
    fn add_all(&mut self, document: Item<'_>) -> Result<(), Problem> {
        let [
            mapping,
            settings,
            topics,
            groups,
            users,
            acls,
            quotas,
            bridges,
            links,
        ] = document.fields([
            "mapping", "settings", "topics", "groups", "users", "acls", "quotas", "bridges",
            "links",
        ])?;
        self.add_each(settings, Self::add_settings);
        self.add_each(mapping, Self::add_rules);
        self.add_each(acls.into_iter().flat_map(Item::elements), Self::add_acls);
        self.add_each(
            quotas.into_iter().flat_map(Item::elements),
            Self::add_quotas,
        );
        self.add_each(entries_of(topics)?, Self::add_topic);
        self.add_each(entries_of(groups)?, Self::add_group);
        self.add_each(entries_of(users)?, Self::add_user);
        self.add_each(entries_of(bridges)?, Self::add_bridge);
        self.add_each(entries_of(links)?, Self::add_link);
        Ok(())
    }

    fn add_each<'i>(
        &mut self,
        items: impl IntoIterator<Item = Item<'i>>,
        add: fn(&mut Self, Item<'i>) -> Result<(), Problem>,
    ) {
        for item in items {
            let added = add(self, item);
            self.problems.extend(added.err());
        }
    }

    fn add_settings(&mut self, table: Item<'_>) -> Result<(), Problem> {
        self.declaration.settings = self.settings(table, broker_key)?;
        for (name, section) in [(RULES_SETTING, "mapping"), (bridges::SETTING, "[bridges]")] {
            if let Some(setting) = self.declaration.settings.get(name) {
                return Err(setting.with(format!("declare {name} as {section}")));
            }
        }
        Ok(())
    }

    fn add_topic(&mut self, table: Item<'_>) -> Result<(), Problem> {
        if table.key.starts_with("__") {
            return Err(table.problem("topics whose names start with __ cannot be declared"));
        }
        let [partitions, replicas, settings] =
            table.fields(["partitions", "replicas", "settings"])?;
        let topic = Topic {
            partitions: partitions.map(count).transpose()?,
            replicas: replicas.map(count).transpose()?,
            settings: settings.map_or(Ok(Named::new()), |it| self.settings(it, topic_key))?,
        };
        (self.declaration.topics).insert(table.key.to_owned(), table.locate(topic));
        Ok(())
    }

    fn add_group(&mut self, table: Item<'_>) -> Result<(), Problem> {
        let settings = table.locate(self.settings(table, group_key)?);
        self.declaration
            .groups
            .insert(table.key.to_owned(), settings);
        Ok(())
    }

    fn add_user(&mut self, table: Item<'_>) -> Result<(), Problem> {
        let [password] = table.fields(["password"])?;
        let password =
            self.secret(password.ok_or_else(|| table.problem("the user has no password"))?)?;
        let is_valid =
            (1..=USER_NAME_BYTES_MAX).contains(&table.key.len()) && !is_padded(table.key);
        if password.is_some() && !is_valid {
            return Err(table.problem(format!(
                "a user name has 1 to {USER_NAME_BYTES_MAX} bytes, and does not start or end with a space"
            )));
        }
        (self.declaration.users).insert(table.key.to_owned(), table.locate(password));
        Ok(())
    }

    fn add_acls(&mut self, table: Item<'_>) -> Result<(), Problem> {
        let [user, allow, deny, resources, host] =
            table.fields(["user", "allow", "deny", "resources", "host"])?;
        let (permission, operations) = match (allow, deny) {
            (Some(operations), None) => (Permission::Allow, operations),
            (None, Some(operations)) => (Permission::Deny, operations),
            _ => return Err(table.problem("an ACL has either allow or deny")),
        };
        let (Some(user), Some(resources)) = (user, resources) else {
            return Err(table.problem("an ACL has a user and resources"));
        };
        let resources = resources
            .elements()
            .into_iter()
            .map(|it| it.parsed(Resource::parse));
        let acls = acl::build(
            permission,
            &user.parsed(acl::principal)?,
            &operations.parsed(Operations::parse)?,
            &resources.collect::<Result<Vec<_>, _>>()?,
            host.map(|it| it.parsed(acl::host)).transpose()?.as_deref(),
        );
        self.declaration
            .acls
            .extend(acls.map_err(|why| table.problem(why))?);
        Ok(())
    }

    fn add_quotas(&mut self, table: Item<'_>) -> Result<(), Problem> {
        let (entity, values): (Vec<_>, Vec<_>) = table
            .entries()?
            .into_iter()
            .partition(|it| it.key == "entity");
        let entity = entity
            .first()
            .ok_or_else(|| table.problem("a quota has an entity"))?;
        let texts: Vec<_> = entity
            .elements()
            .into_iter()
            .map(Item::text)
            .collect::<Result<_, _>>()?;
        let entity = quota::parse_entity(&texts).map_err(|why| entity.problem(why))?;
        for item in values {
            let Some(key) = QuotaKey::ALL.into_iter().find(|key| key.name() == item.key) else {
                let names = QuotaKey::ALL.map(QuotaKey::name).join(", ");
                return Err(item.problem(format!(
                    "unknown key {:?}; expected entity, {names}",
                    item.key
                )));
            };
            let value = match key {
                QuotaKey::ProducerByteRate | QuotaKey::ConsumerByteRate => {
                    item.parsed(str::parse::<ByteRate>)?.0 as f64
                }
                _ => item.parsed(str::parse::<f64>)?,
            };
            key.check(&entity, value).map_err(|why| item.problem(why))?;
            let quotas = self.declaration.quotas.entry(entity.clone()).or_default();
            if quotas.insert(key, value).is_some() {
                return Err(item.problem("the entity has this quota already"));
            }
        }
        Ok(())
    }

    fn add_rules(&mut self, array: Item<'_>) -> Result<(), Problem> {
        let rules = array.elements().into_iter().map(|it| it.parsed(str::parse));
        let rules: Vec<_> = rules.collect::<Result<_, _>>()?;
        Rules::new(rules.clone()).map_err(|why| array.problem(why))?;
        self.declaration.rules = array.locate(rules);
        Ok(())
    }

    fn add_bridge(&mut self, item: Item<'_>) -> Result<(), Problem> {
        let parts: Vec<_> = item
            .elements()
            .into_iter()
            .map(Item::text)
            .collect::<Result<_, _>>()?;
        let text = format!("{} {}", item.key, parts.join(" ")).replace(',', "%2C");
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        let bridge = text
            .parse::<BridgeDefinition>()
            .map_err(|why| item.problem(why))?;
        if bridge.name != item.key {
            return Err(item.problem("the name of a bridge is one word"));
        }
        self.declaration
            .bridges
            .insert(bridge.name, item.locate(text));
        Ok(())
    }

    fn add_link(&mut self, table: Item<'_>) -> Result<(), Problem> {
        let (mut arguments, mut login) = (Vec::<OsString>::new(), Login::Unset);
        for item in table.entries()? {
            let key = item.key;
            if LINK_OPTIONS.contains(&key) {
                arguments.push(format!("--{key}={}", item.text()?).into());
            } else if LINK_FLAGS.contains(&key) {
                arguments.extend(
                    item.parsed(str::parse::<bool>)?
                        .then(|| format!("--{key}").into()),
                );
            } else if key == "client-config" {
                let expected =
                    || item.expected("{ file = \"PATH\" }, or {} to keep the present login");
                let [file] = item.fields(["file"]).map_err(|_| expected())?;
                login = file.map_or(Login::Hidden, |_| Login::Given);
                if let Some(file) = file {
                    arguments.extend([
                        "--client-config".into(),
                        self.source.resolve(&file.text()?).into(),
                    ]);
                }
            } else {
                let keys = [&LINK_OPTIONS[..], &LINK_FLAGS].concat().join(", ");
                return Err(item.problem(format!(
                    "unknown key {key:?}; expected {keys}, client-config"
                )));
            }
        }
        if let Some(path) = self.own_config {
            arguments.extend(["--local-client-config".into(), path.into()]);
        }
        arguments.extend(["--".into(), table.key.into()]);
        // The user for `%u` is in the login that the cluster has, and such a link is only compared.
        let is_down = |argument: &mut OsString| {
            login == Login::Hidden && argument.as_encoded_bytes().starts_with(b"--down=")
        };
        let hidden_down = arguments.extract_if(..arguments.len() - 1, is_down).next();
        let mut definition = link::definition_of(&arguments).map_err(|why| table.problem(why))?;
        if let (Some(argument), LinkDirection::Push { down, .. }) =
            (hidden_down, &mut definition.direction)
        {
            let filters = &argument.to_string_lossy()["--down=".len()..];
            down.extend(filters.split(',').map(|filter| filter.trim().to_owned()));
        }
        let link = Link {
            definition,
            login,
            has_other_destination: false,
        };
        self.declaration
            .links
            .insert(table.key.to_owned(), table.locate(link));
        Ok(())
    }

    /// The settings in `table`. The parts of a dotted name may be nested tables.
    fn settings(&self, table: Item<'_>, find: FindKey) -> Result<Named<Value>, Problem> {
        let mut settings = Named::new();
        let mut pending = Vec::from_iter(
            table
                .entries()?
                .into_iter()
                .map(|it| (it.key.to_owned(), it)),
        );
        while let Some((name, item)) = pending.pop() {
            let is_secret = is_secret_key(&name);
            if item.is_table() && !is_secret {
                pending.extend(
                    item.entries()?
                        .into_iter()
                        .map(|it| (format!("{name}.{}", it.key), it)),
                );
                continue;
            }
            let key = find(&name).map_err(|why| item.problem(why))?;
            let checked = |text: &str| canonical(key, text).map_err(|why| item.problem(why));
            let value = if is_secret {
                let secret = self.secret(item)?;
                Value::Secret(
                    secret
                        .map(|it| checked(it.expose()).map(Secret::new))
                        .transpose()?,
                )
            } else {
                Value::Plain(checked(&item.text()?)?)
            };
            let name = if key.aliases.contains(&name.as_str()) {
                key.name
            } else {
                &name
            };
            if settings
                .insert(name.to_owned(), item.locate(value))
                .is_some()
            {
                return Err(item.problem(format!("{name} is set twice")));
            }
        }
        Ok(settings)
    }

    fn secret(&self, item: Item<'_>) -> Result<Option<Secret>, Problem> {
        match item.fields(["file", "env"]) {
            Ok([None, None]) => Ok(None),
            Ok([Some(file), None]) => {
                let secret = read_secret(&self.source.resolve(&file.text()?), "the secret");
                secret.map(Some).map_err(|why| file.problem(why))
            }
            Ok([None, Some(variable)]) => match env::var(variable.text()?) {
                Ok(secret) if !secret.is_empty() => Ok(Some(Secret::new(secret))),
                _ => Err(variable.problem("this environment variable is empty or not set")),
            },
            _ => Err(item.expected(SECRET)),
        }
    }
}

/// The value that a broker stores for `text`, which may have a unit.
pub(super) fn canonical(key: &Key, text: &str) -> Result<String, String> {
    let plain =
        to_plain(key.name, text).map_err(|why| format!("invalid value for {}: {why}", key.name))?;
    (key.check(&plain, SettingsLimits::default())).map_err(|why| why.to_string())
}

/// Whether [`parse`] reads `acl` from the words in which it is shown.
pub(super) fn can_declare(acl: &Acl) -> bool {
    let parse = || {
        let operations =
            Operations::parse(acl::operation_name(acl.operation, acl.resource_type)).ok()?;
        let resource = Resource::parse(&Resource::of(acl).to_string()).ok()?;
        let (user, host) = (
            acl::principal(acl::user(&acl.principal)).ok()?,
            acl::host(&acl.host).ok()?,
        );
        acl::build(acl.permission, &user, &operations, &[resource], Some(&host)).ok()
    };
    parse().is_some_and(|parsed| parsed == std::slice::from_ref(acl))
}

fn entries_of(table: Option<Item<'_>>) -> Result<Vec<Item<'_>>, Problem> {
    table.map_or(Ok(Vec::new()), Item::entries)
}

fn count<T: TryFrom<u32>>(item: Item<'_>) -> Result<T, Problem> {
    let number = item.text()?.parse().ok().filter(|number| *number > 0_u32);
    let number = number.and_then(|number| T::try_from(number).ok());
    number.ok_or_else(|| item.expected("a number from 1 on"))
}
