//! Puts together everything that an import writes.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::SocketAddr;

use highwater_frontend_mqtt::import::MqttState;
use highwater_metadata::acl::{Acl, Identity};
use highwater_metadata::bridges::BridgeTopic;
use highwater_sasl::Credential;

use crate::access::Access;
use crate::bridges::{self, Bridge};
use crate::context::{Context, Files, Options, join, unreadable};
use crate::database::Database;
use crate::directives;
use crate::lines::Plugin;
use crate::listeners::{self, Listener, UserNames};
use crate::report::{Outcome, Report};
use crate::sections::{Section, Sections};
use crate::{lines, ports, state};

/// The settings of every import: nothing is open without an ACL, and clients see what they did.
const BASE_SETTINGS: [(&str, &str); 7] = [
    ("authorizer.enable", "true"),
    ("mqtt.replay.enable", "false"),
    // An imported password does not work with SCRAM, so devices cannot log in there.
    (
        "listener.name.sasl_plaintext.sasl.enabled.mechanisms",
        "SCRAM-SHA-512,SCRAM-SHA-256",
    ),
    ("mqtt.acl.mode", "mosquitto"),
    ("mqtt.drop.denied.publishes", "true"),
    ("mqtt.max.inflight.messages", "20"),
    ("mqtt.max.outbound.topic.aliases", "0"),
];

/// What an import writes. It must not be written if the report has an entry with [`Outcome::Stops`].
pub struct Plan<'a> {
    /// What becomes of each line, and of the database.
    pub report: Report,
    /// What else the operator must know, as sentences.
    pub notes: Vec<String>,
    /// The broker's settings. They hold no secret, and are not validated.
    pub settings: BTreeMap<String, String>,
    /// The files that they refer to, by path relative to [`Options::files_dir`].
    pub files: BTreeMap<String, Vec<u8>>,
    /// mosquitto's users.
    pub users: BTreeMap<String, Credential>,
    /// The name of the super user, who is not among them and needs a new password.
    pub admin: String,
    /// The local user of the bridges. It needs a password that nobody knows, or a listener that
    /// trusts user names would accept this one.
    pub bridge_user: Option<String>,
    /// All ACLs.
    pub acls: BTreeSet<Acl>,
    /// The messages and sessions.
    pub state: MqttState<'a>,
    /// mosquitto's `pid_file`.
    pub pid_file: Option<String>,
    /// The `HOST:PORT` on which mosquitto listens, and Highwater will.
    pub addresses: Vec<String>,
}

/// Plans the import of the configuration file `path`. The database is read into `buffer`.
#[must_use]
pub fn plan<'a>(
    path: &str,
    source: &dyn Files,
    options: &Options,
    buffer: &'a mut Vec<u8>,
) -> Plan<'a> {
    let mut context = Context {
        source,
        options,
        report: Report::default(),
        settings: BASE_SETTINGS
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into(),
        files: BTreeMap::new(),
        notes: Vec::new(),
    };
    let lines = lines::read(&mut context, path);
    let sections = Sections::new(&mut context, &lines);
    let global = &sections.global;
    translate_limits(&mut context, global);
    let listeners = listeners::translate(&mut context, &sections);
    if listeners.is_empty() && context.report.count(Outcome::Stops) == 0 {
        context.report.add(
            path,
            Outcome::Stops,
            "no listener can be imported".to_owned(),
        );
    }
    let mut access = Access::translate(&mut context, &listeners);
    let (database_path, database) = read_database(&mut context, global, buffer);
    let session_users = database
        .sessions
        .iter()
        .filter_map(|session| session.user)
        .collect();
    let [admin, bridge_user] = ["highwater-admin", "highwater-bridge"]
        .map(|base| access.unused_name(base, &session_users));
    let bridges = bridges::translate(&mut context, &sections.bridges, &database, &bridge_user);
    allow_unrestricted(&mut context, &mut access, &database, &bridges, &bridge_user);
    context.set("super.users", format!("User:{admin}"));
    write_listeners(&mut context, &listeners, [&admin, &bridge_user]);
    let source = state::Source {
        path: &database_path,
        database: &database,
        listeners: &listeners,
        bridges: &bridges,
        access: &access,
        checks_publishers: checks_publishers(&mut context, global),
    };
    let state = state::translate(&mut context, &source);
    let pid_file = global
        .get("pid_file")
        .inspect(|line| context.ignore(line, "systemd knows the process"));
    global.ignore_rest(&mut context, "nothing that is imported depends on it");
    sections.listeners[0].ignore_rest(&mut context, "its listener is not imported");
    context.settings.extend(options.settings.iter().cloned());
    ports::check(&mut context);
    assert!(
        context
            .report
            .entries
            .iter()
            .all(|entry| entry.outcome.is_some()),
        "a line has no outcome"
    );
    Plan {
        report: context.report,
        notes: context.notes,
        settings: context.settings,
        files: context.files,
        users: access.users,
        admin,
        bridge_user: (!bridges.is_empty()).then_some(bridge_user),
        acls: access.acls,
        state,
        pid_file: pid_file.map(|line| line.value.clone()),
        addresses: listeners
            .into_iter()
            .flat_map(|listener| listener.bindings)
            .map(|(_, address)| address)
            .collect(),
    }
}

fn translate_limits(context: &mut Context<'_>, global: &Section<'_>) {
    for (line, key, value) in global.settings(context) {
        let result = set_lower(context, key, value);
        match directives::other_consequence(&line.name) {
            Some(difference) => {
                context.omit(line, format!("it becomes {result}, but {difference}"))
            }
            None => context.keep(line, result),
        }
    }
    if let Some(line) = global.get("max_inflight_messages")
        && let Some(count) = context.number(line)
    {
        let count = Some(count).filter(|count| (1..=65_535).contains(count));
        let result = context.set("mqtt.max.inflight.messages", count.unwrap_or(65_535));
        context.keep(line, result);
    }
    if let Some(line) = global.get("sys_interval") {
        match context.number(line) {
            Some(seconds @ 1..=65_535) => {
                let result = context.set("mqtt.sys.interval.ms", seconds * 1_000);
                context.keep(line, result);
            }
            _ => context.stop(line, "the $SYS topics cannot be turned off. Remove the line, and restrict them with acl_file"),
        }
    }
}

/// Sets `key`, unless another line has set a lower limit.
fn set_lower(context: &mut Context<'_>, key: &str, value: String) -> String {
    let is_lower = |old: &&String| old.parse::<i64>().ok() < value.parse().ok();
    let lower = context.settings.get(key).filter(is_lower).cloned();
    context.set(key, lower.unwrap_or(value))
}

fn checks_publishers(context: &mut Context<'_>, global: &Section<'_>) -> bool {
    let line = global.get("check_retain_source");
    let checks = context.flag(line).unwrap_or(true);
    match line {
        Some(line) if checks => context.omit(line, "it applies to the import; afterwards, a retained message outlives its publisher's right"),
        Some(line) => context.keep(line, "all retained messages are imported"),
        None => {}
    }
    checks
}

/// Also returns the path; it is empty if nothing was read.
fn read_database<'a>(
    context: &mut Context<'_>,
    global: &Section<'_>,
    buffer: &'a mut Vec<u8>,
) -> (String, Database<'a>) {
    let [persistence, location, file] =
        ["persistence", "persistence_location", "persistence_file"].map(|name| global.get(name));
    if context.flag(persistence) != Some(true) {
        let note = "mosquitto has no persistence, so there are no retained messages or sessions to import.";
        if !global.has_plugin(Plugin::Persistence) {
            context.notes.push(note.to_owned());
        }
        return Default::default();
    }
    let path = join(
        location.map_or("", |line| &line.value),
        file.map_or("mosquitto.db", |line| &line.value),
    );
    for line in [persistence, location, file].into_iter().flatten() {
        context.keep(line, format!("the import of {path}"));
    }
    match context.source.read(&path) {
        Ok(content) => *buffer = content,
        Err(error) if error.kind() == ErrorKind::NotFound && context.options.is_dry_run => {
            let why = "it does not exist yet; mosquitto writes it when it stops".to_owned();
            context.report.add(&path, Outcome::NotKept, why);
            return Default::default();
        }
        Err(error) => {
            context.lose_database(&path, &unreadable(&path, &error));
            return Default::default();
        }
    }
    match Database::parse(buffer) {
        Ok(database) => {
            if database.is_autosave {
                context.notes.push(format!(
                    "{path} was saved while mosquitto ran, so it lacks what happened after that."
                ));
            }
            (path, database)
        }
        Err(error) => {
            context.lose_database(&path, &error.to_string());
            Default::default()
        }
    }
}

/// Gives the rights that mosquitto grants without an ACL: those of bridges, and of the clients of a
/// listener without an ACL file.
fn allow_unrestricted(
    context: &mut Context<'_>,
    access: &mut Access,
    database: &Database<'_>,
    bridges: &[Bridge],
    bridge_user: &str,
) {
    let mut bridged = Vec::new();
    for Bridge { definition, .. } in bridges {
        bridged.extend(definition.outbound.iter().map(|topic| topic.filter.clone()));
        bridged.extend(definition.inbound.iter().map(BridgeTopic::target_filter));
        bridged.extend(definition.notification_topic.clone());
    }
    let subscriptions = database
        .sessions
        .iter()
        .flat_map(|session| &session.subscriptions);
    let names = database
        .messages
        .values()
        .map(|message| message.publish.topic);
    let names = names
        .chain(subscriptions.map(|(filter, ..)| *filter))
        .chain(bridged.iter().map(String::as_str));
    let levels = names.filter_map(|name| name.split('/').next());
    let is_ordinary = |level: &&str| {
        level.starts_with('$') && !matches!(*level, "$SYS" | "$share" | "$replay" | "$presence")
    };
    let levels = levels.filter(is_ordinary).map(str::to_owned).collect();
    if !access.unrestricted.is_empty() {
        context.notes.push(
            "Clients without an acl_file may use all topics, except new ones that start with $. To add those: \
             highwater acl allow USER all 'mqtt:$NAME/#'"
                .to_owned(),
        );
    }
    access
        .unrestricted
        .extend(bridges.first().map(|_| bridge_user.to_owned()));
    access.allow_all(&levels);
}

/// Lists the listeners. No certificate may give a client one of the `reserved` user names.
fn write_listeners(context: &mut Context<'_>, listeners: &[Listener<'_>], reserved: [&str; 2]) {
    let options = context.options;
    context.set(
        "listeners",
        format!("SASL_PLAINTEXT://{}", options.kafka_address),
    );
    context.set("http.listeners", format!("HTTP://{}", options.http_address));
    let mut lists = BTreeMap::from([(
        "listener.security.protocol.map",
        vec!["HTTP:SASL_PLAINTEXT".to_owned()],
    )]);
    for listener in listeners {
        let key = if listener.is_websocket {
            "mqtt.websocket.listeners"
        } else {
            "mqtt.listeners"
        };
        for (name, address) in &listener.bindings {
            lists
                .entry(key)
                .or_default()
                .push(format!("{name}://{address}"));
            lists
                .entry("listener.security.protocol.map")
                .or_default()
                .push(format!("{name}:{}", listener.protocol));
            let is_loopback = address
                .parse()
                .is_ok_and(|address: SocketAddr| address.ip().is_loopback());
            if !is_loopback && !listener.authenticates {
                context.set("insecure", true);
            }
        }
        if listener.is_websocket {
            context.set("mqtt.websocket.allowed.origins", "*");
        }
        if matches!(listener.user_names, UserNames::CommonName) {
            // The first rule gives the empty name, which is rejected.
            let rules = [
                format!("({}|{})", reserved.join("|"), Identity::ANONYMOUS),
                r"([^,\\]+)".to_owned(),
            ];
            let rules = rules
                .iter()
                .zip(["", "$1"])
                .map(|(name, user)| format!(r"RULE:^(?:.*[^\\],)?CN={name}(?:,.*)?$/{user}/"));
            listener.set(
                context,
                "ssl.principal.mapping.rules",
                &Vec::from_iter(rules).join(","),
            );
        }
    }
    for (key, list) in lists {
        context.set(key, list.join(","));
    }
}
