//! Translates each bridge into one definition of `mqtt.bridges`.

mod topics;

use std::collections::BTreeMap;

use highwater_metadata::bridges::BridgeDefinition;
use highwater_metadata::mapping::escape;

use crate::certificates::Certificates;
use crate::context::{Context, join};
use crate::database::Database;
use crate::lines::Line;
use crate::sections::Section;

/// The subdirectory for `mqtt.bridge.files.dir`. It must not hold the keys of the listeners.
const FILES_DIR: &str = "bridges";

/// Where Linux distributions keep the system's CAs, which a copy would not keep current.
const SYSTEM_CAS: [&str; 4] = [
    "/etc/ssl/certs",
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/ssl/cert.pem",
    "/etc/pki/tls/certs/ca-bundle.crt",
];

/// A bridge that is imported.
pub(crate) struct Bridge {
    pub(crate) definition: BridgeDefinition,
    /// The client id of its session in mosquitto's database.
    pub(crate) local_client_id: String,
}

/// Writes the settings for the bridges of `sections`, which act as the local `user`.
pub(crate) fn translate(
    context: &mut Context<'_>,
    sections: &[Section<'_>],
    database: &Database<'_>,
    user: &str,
) -> Vec<Bridge> {
    let (mut bridges, mut texts) = (Vec::new(), Vec::new());
    for section in sections {
        let connection = section.lines[0];
        let mut builder = Builder {
            name: unused_name(&connection.value, &bridges),
            context,
            section,
            // mosquitto's defaults.
            options: BTreeMap::from([
                ("version", "3.1.1".to_owned()),
                ("keep.alive.seconds", "60".to_owned()),
            ]),
        };
        builder.options.insert("local.user", user.to_owned());
        let local_client_id = builder.client_ids(database);
        let text = builder.definition();
        match text.parse::<BridgeDefinition>() {
            Ok(definition) => {
                context.keep(connection, format!("the bridge {text}"));
                bridges.push(Bridge {
                    definition,
                    local_client_id,
                });
                texts.push(text);
            }
            Err(error) => context.stop(connection, error.to_string()),
        }
        section.ignore_rest(context, "the other lines of its bridge make it unnecessary");
    }
    if !texts.is_empty() {
        context.set("mqtt.bridges", texts.join(", "));
    }
    if context.files.keys().any(|name| name.starts_with(FILES_DIR)) {
        context.set(
            "mqtt.bridge.files.dir",
            join(&context.options.files_dir, FILES_DIR),
        );
    }
    bridges
}

/// `name` with the characters that a bridge and its files may have.
fn unused_name(name: &str, others: &[Bridge]) -> String {
    let plain = |char: char| {
        if char.is_ascii_alphanumeric() || char == '_' {
            char
        } else {
            '-'
        }
    };
    let base = String::from_iter(name.chars().take(50).map(plain));
    let mut names = [base.clone()]
        .into_iter()
        .chain((2..).map(|number| format!("{base}-{number}")));
    let is_unused = |name: &String| others.iter().all(|other| other.definition.name != *name);
    names
        .find(is_unused)
        .expect("there are more names than bridges")
}

/// The definition of one bridge.
struct Builder<'b, 'c> {
    context: &'b mut Context<'c>,
    section: &'b Section<'b>,
    name: String,
    options: BTreeMap<&'static str, String>,
}

impl Builder<'_, '_> {
    fn definition(mut self) -> String {
        for (line, key, value) in self.section.settings(self.context) {
            self.set(Some(line), key, value);
        }
        self.sessions();
        self.notifications();
        if let Some(line) = self
            .section
            .get("remote_password")
            .filter(|_| self.options.contains_key("user"))
        {
            self.add_file(
                line,
                "password.file",
                "password",
                line.value.clone().into_bytes(),
            );
        }
        let scheme = if self.tls() { "mqtts" } else { "mqtt" };
        let mut words = vec![self.name.clone()];
        if let Some(line) = self.section.get("address") {
            let mut addresses = line.words().map(address);
            words.extend(addresses.next().map(|first| format!("{scheme}://{first}")));
            words.extend(addresses.map(|other| format!("fallback={other}")));
            self.context.keep(line, words[1..].join(" "));
        }
        words.extend(
            self.options
                .iter()
                .map(|(key, value)| format!("{key}={}", escape(value))),
        );
        words.push(topics::translate(self.context, self.section));
        words.join(" ")
    }

    fn set(&mut self, line: Option<&Line>, key: &'static str, value: String) {
        if let Some(line) = line {
            self.context.keep(line, format!("{key}={}", escape(&value)));
        }
        self.options.insert(key, value);
    }

    fn flag(&mut self, name: &str) -> Option<bool> {
        self.context.flag(self.section.get(name))
    }

    /// Reports `result` for the lines of the options `names`.
    fn keep_all(&mut self, names: [&str; 2], result: &str) {
        for line in names.into_iter().filter_map(|name| self.section.get(name)) {
            self.context.keep(line, result);
        }
    }

    /// Sets the remote client id, so that the remote session continues, and returns the local one.
    fn client_ids(&mut self, database: &Database<'_>) -> String {
        let (remote, local) = (
            self.section.get("remote_clientid"),
            self.section.get("local_clientid"),
        );
        let suffix = format!(".{}", self.section.lines[0].value);
        let derived = format!("{}{suffix}", self.context.options.host_name);
        // In a container, mosquitto had another host name.
        let stored = database
            .sessions
            .iter()
            .filter_map(|session| session.client_id.strip_prefix("local."));
        let stored = Vec::from_iter(stored.filter(|id| id.ends_with(&suffix)));
        let remote_id = match (remote, &stored[..]) {
            (Some(line), _) => line.value.clone(),
            (None, [only]) => (*only).to_owned(),
            (None, _) => derived,
        };
        let local_id = local.map_or(format!("local.{remote_id}"), |line| line.value.clone());
        if let Some(line) = local {
            self.context
                .keep(line, "the bridge continues with the queue of this session");
        }
        self.set(remote, "client.id", remote_id);
        local_id
    }

    fn sessions(&mut self) {
        let remote = self.flag("cleansession").unwrap_or(false);
        let local = self.flag("local_cleansession").unwrap_or(remote);
        let result = self.set_sides("clean.session", local, remote);
        self.keep_all(
            ["cleansession", "local_cleansession"],
            result.as_deref().unwrap_or("both sessions are stored"),
        );
    }

    fn notifications(&mut self) {
        let local = self.flag("notifications").unwrap_or(true);
        let remote = !self.flag("notifications_local_only").unwrap_or(false) && local;
        let result = self.set_sides("notifications", local, remote);
        self.keep_all(
            ["notifications", "notifications_local_only"],
            result.as_deref().unwrap_or("no notifications"),
        );
    }

    /// Returns the option as the report shows it; `None` if it applies to neither side.
    fn set_sides(&mut self, key: &'static str, local: bool, remote: bool) -> Option<String> {
        let value = match (local, remote) {
            (false, false) => return None,
            (true, false) => "local",
            (false, true) => "remote",
            (true, true) => "both",
        };
        self.options.insert(key, value.to_owned());
        Some(format!("{key}={value}"))
    }

    /// Returns whether the bridge uses TLS.
    fn tls(&mut self) -> bool {
        let (file, directory) = (
            self.section.get("bridge_cafile"),
            self.section.get("bridge_capath"),
        );
        let uses_system = self.flag("bridge_tls_use_os_certs") == Some(true);
        let authorities = Vec::from_iter(file.into_iter().chain(directory));
        if authorities.is_empty() && !uses_system {
            self.options.remove("tls.alpn");
            return false;
        }
        self.options.insert("tls.provider", "openssl".to_owned());
        let verifies_host = self.flag("bridge_insecure") != Some(true);
        if let Some(line) = self.section.get("bridge_insecure") {
            self.set(Some(line), "tls.verify.hostname", verifies_host.to_string());
        }
        let is_system = |line: &&Line| SYSTEM_CAS.contains(&line.value.trim_end_matches('/'));
        let system_line = self
            .section
            .get("bridge_tls_use_os_certs")
            .filter(|_| uses_system);
        if verifies_host && authorities.iter().all(is_system) {
            for line in authorities.into_iter().chain(system_line) {
                self.context.keep(line, "mqtts:// with the system's CAs");
            }
        } else {
            let trusted = Certificates::read(self.context, file, directory).to_pem();
            for line in authorities {
                self.add_file(line, "ca.file", "ca.pem", trusted.clone());
            }
            if let Some(line) = system_line {
                self.context.omit(
                    line,
                    "the bridge trusts either the system's CAs or its own, and has its own",
                );
            }
        }
        for (name, key, suffix) in [
            ("bridge_certfile", "cert.file", "cert.pem"),
            ("bridge_keyfile", "key.file", "key.pem"),
        ] {
            if let Some(line) = self.section.get(name) {
                let content = self.context.read(line, &line.value).unwrap_or_default();
                self.add_file(line, key, suffix, content);
            }
        }
        true
    }

    fn add_file(&mut self, line: &Line, key: &'static str, suffix: &str, content: Vec<u8>) {
        let name = format!("{}.{suffix}", self.name);
        let path = self.context.add_file(&join(FILES_DIR, &name), content);
        self.context.keep(line, format!("{key}, a copy in {path}"));
        self.options.insert(key, name);
    }
}

/// `HOST[:PORT]` as `HOST:PORT`. mosquitto's default port is 1883 also with TLS, and its IPv6
/// addresses have a port but need no brackets.
fn address(word: &str) -> String {
    match word.rsplit_once(':') {
        Some((host, port)) if host.contains(':') && !host.starts_with('[') => {
            format!("[{host}]:{port}")
        }
        Some(_) => word.to_owned(),
        None => format!("{word}:1883"),
    }
}
