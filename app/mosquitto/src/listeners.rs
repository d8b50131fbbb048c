//! Translates the listeners, each with its address and its way of identifying clients.

mod address;
mod tls;

use highwater_metadata::acl::Identity;

use crate::context::Context;
use crate::lines::{Line, Plugin};
use crate::sections::{Section, Sections};

/// A listener of mosquitto that is imported.
pub(crate) struct Listener<'a> {
    pub(crate) port: u16,
    /// Our listeners for it, one for each address: the name and `HOST:PORT`.
    pub(crate) bindings: Vec<(String, String)>,
    pub(crate) is_websocket: bool,
    /// The name of the security protocol.
    pub(crate) protocol: &'static str,
    pub(crate) user_names: UserNames<'a>,
    /// Whether clients can be `ANONYMOUS`.
    pub(crate) admits_anonymous: bool,
    /// Whether every client needs a password or a certificate.
    pub(crate) authenticates: bool,
    pub(crate) replaces_client_id: bool,
    pub(crate) acl_file: Option<&'a Line>,
}

/// Where a listener takes user names from.
#[derive(Clone, Copy)]
pub(crate) enum UserNames<'a> {
    /// Nothing depends on them, so every client is `ANONYMOUS`.
    Ignored,
    /// The CONNECT, with a password of the file on this line.
    Password(&'a Line),
    /// The CONNECT, without a proof.
    Trusted,
    /// The common name of the client's certificate.
    CommonName,
    /// The subject of the client's certificate.
    Subject,
}

impl Listener<'_> {
    /// The user here of a client whose user name in mosquitto is `name`; `None` if it cannot connect.
    pub(crate) fn user_of<'n>(&self, name: Option<&'n str>) -> Option<&'n str> {
        let name = name.filter(|_| !matches!(self.user_names, UserNames::Ignored));
        name.or(self.admits_anonymous.then_some(Identity::ANONYMOUS))
    }

    /// Sets `key` for this listener, and returns the setting as the report shows it.
    pub(crate) fn set(&self, context: &mut Context<'_>, key: &str, value: &str) -> String {
        for (name, _) in &self.bindings {
            context.set(
                &format!("listener.name.{}.{key}", name.to_ascii_lowercase()),
                value,
            );
        }
        format!("{key}={value} for its listener")
    }
}

/// Translates the listeners that mosquitto starts, and that some client can use.
pub(crate) fn translate<'a>(
    context: &mut Context<'_>,
    sections: &Sections<'a>,
) -> Vec<Listener<'a>> {
    let mut listeners = Vec::new();
    let has_plugin = sections.global.has_plugin(Plugin::Other);
    for (index, section) in sections.listeners.iter().enumerate() {
        let first_line = ["listener", "port", "bind_address"]
            .into_iter()
            .find_map(|name| section.get(name));
        if first_line.is_none() && sections.listeners.len() > 1 {
            let why = "no line `listener` precedes it in its file. If mosquitto opens port 1883 for it, \
                       put `listener 1883` before it";
            section
                .lines
                .iter()
                .for_each(|line| context.omit(line, why));
            continue;
        }
        let security = if sections.is_per_listener {
            section
        } else {
            &sections.global
        };
        let builder = Builder {
            section,
            security,
            first_line,
            has_plugin,
            is_local_only: first_line.is_none() && !context.options.is_version_1,
        };
        let listener = builder.build(context, index + 1, &listeners);
        let why = match listener {
            Some(_) => "the other lines of its listener make it unnecessary",
            None => "its listener is not imported",
        };
        section.ignore_rest(context, why);
        listeners.extend(listener);
    }
    listeners
}

/// The lines of one listener.
struct Builder<'s, 'a> {
    section: &'s Section<'a>,
    /// The section with its login settings.
    security: &'s Section<'a>,
    /// The line that starts it; `None` if the configuration names no listener.
    first_line: Option<&'a Line>,
    /// Whether a plugin may check the logins.
    has_plugin: bool,
    /// Since 2.0, mosquitto serves only its own machine unless a listener is configured.
    is_local_only: bool,
}

impl<'a> Builder<'_, 'a> {
    fn build(
        &self,
        context: &mut Context<'_>,
        number: usize,
        others: &[Listener<'_>],
    ) -> Option<Listener<'a>> {
        let (port, addresses) = address::of(context, self.section, self.is_local_only)?;
        let is_websocket = self.is_websocket(context)?;
        let tls = tls::Tls::of(context, self.section);
        let replaces_client_id =
            context.flag(self.section.get("use_username_as_clientid")) == Some(true);
        let (user_names, admits_anonymous) = self.logins(context, &tls, replaces_client_id)?;
        let is_port_taken = others.iter().any(|other| other.port == port);
        let suffix = if is_port_taken {
            format!("_{number}")
        } else {
            String::new()
        };
        let names = [
            format!("MQTT_{port}{suffix}"),
            format!("MQTT_{port}{suffix}_IPV6"),
        ];
        let has_passwords = matches!(user_names, UserNames::Password(_));
        let listener = Listener {
            port,
            bindings: names.into_iter().zip(addresses).collect(),
            is_websocket,
            protocol: match (has_passwords, tls.is_on()) {
                (false, false) => "PLAINTEXT",
                (false, true) => "SSL",
                (true, false) => "SASL_PLAINTEXT",
                (true, true) => "SASL_SSL",
            },
            user_names,
            admits_anonymous,
            authenticates: tls.requires_certificate || has_passwords && !admits_anonymous,
            replaces_client_id,
            acl_file: self.security.get("acl_file"),
        };
        tls.apply(context, &listener);
        self.apply(context, &listener);
        Some(listener)
    }

    fn is_websocket(&self, context: &mut Context<'_>) -> Option<bool> {
        let Some(line) = self.section.get("protocol") else {
            return Some(false);
        };
        match line.word() {
            "mqtt" => context.keep(line, "an entry of mqtt.listeners"),
            "websockets" => context.keep(
                line,
                "an entry of mqtt.websocket.listeners, for web pages of any origin",
            ),
            "http_api" => context.omit(line, "the console has an API of its own"),
            _ => context.stop(line, "the value must be mqtt or websockets"),
        }
        matches!(line.word(), "mqtt" | "websockets").then(|| line.word() == "websockets")
    }

    fn anonymous_line(&self) -> Option<&'a Line> {
        let own = self.section.get("listener_allow_anonymous");
        own.or(self.security.get("allow_anonymous"))
    }

    /// Also returns whether clients can be anonymous. `None` if the listener is not imported.
    fn logins(
        &self,
        context: &mut Context<'_>,
        tls: &tls::Tls<'_, '_>,
        needs_name: bool,
    ) -> Option<(UserNames<'a>, bool)> {
        if let Some(names) = tls.user_names {
            return Some((names, false));
        }
        let password_file = self.security.get("password_file");
        let is_version_1 = context.options.is_version_1;
        let is_open_by_default = is_version_1
            && !self.has_plugin
            && password_file.is_none()
            && self.security.get("psk_file").is_none();
        let allows_anonymous = context
            .flag(self.anonymous_line())
            .unwrap_or(self.is_local_only || is_open_by_default);
        let uses_names =
            needs_name || tls.requires_certificate || self.security.get("acl_file").is_some();
        let names = match password_file {
            Some(line) => UserNames::Password(line),
            None if allows_anonymous && uses_names => UserNames::Trusted,
            None if allows_anonymous => UserNames::Ignored,
            // The plugin's line stops the import, and has the advice.
            None if self.has_plugin => return None,
            None => {
                let line = self
                    .anonymous_line()
                    .filter(|_| is_version_1 || self.first_line.is_none());
                if let Some(line) = line {
                    context.stop(line, "without a password_file, no client could connect here. Add one; with a login hook, it may be empty");
                } else if let Some(line) = self.first_line {
                    context.omit(line, "mosquitto 2 rejects every client here, because there is neither a password_file nor \
                                        allow_anonymous true. If a plugin checked the logins, add a password_file; with a login hook, \
                                        it may be empty. If this is mosquitto 1.6 and open to everyone, add --mosquitto-version 1.6");
                }
                return None;
            }
        };
        Some((names, allows_anonymous && !needs_name))
    }

    /// Writes the login settings, and reports the lines that they come from.
    fn apply(&self, context: &mut Context<'_>, listener: &Listener<'_>) {
        let logins = match (listener.user_names, listener.admits_anonymous) {
            (UserNames::Ignored, _) => "open to everyone",
            (UserNames::Password(_), false) => "with passwords",
            (UserNames::Password(_), true) => {
                listener.set(context, "mqtt.allow.anonymous", "true");
                "with passwords, and for anonymous clients"
            }
            (UserNames::Trusted, _) => {
                listener.set(context, "mqtt.trust.username", "true");
                "on which a client may choose any user name that has no password"
            }
            (UserNames::CommonName | UserNames::Subject, _) => "with user names from certificates",
        };
        let bindings = listener
            .bindings
            .iter()
            .map(|(name, address)| format!("{name}://{address}"));
        let shown = format!(
            "the listener {} ({}), {logins}",
            Vec::from_iter(bindings).join(" and "),
            listener.protocol
        );
        match self.first_line {
            Some(line) => context.keep(line, shown),
            None => context.notes.push(format!(
                "The configuration names no listener, so there is {shown}."
            )),
        }
        let has_certificate_names = matches!(
            listener.user_names,
            UserNames::CommonName | UserNames::Subject
        );
        if let Some(line) = self.anonymous_line().filter(|_| !has_certificate_names) {
            let result = if context.flag(Some(line)) == Some(true) {
                "a client without a user name is ANONYMOUS"
            } else {
                "every client must log in"
            };
            context.keep(line, result);
        }
        if let Some(line) = self.section.get("use_username_as_clientid") {
            let value = listener.replaces_client_id.to_string();
            let result = listener.set(context, "mqtt.username.as.client.id", &value);
            context.keep(line, result);
        }
        if listener.port < 1024 {
            let port = listener.port;
            context.notes.push(format!(
                "Port {port} needs CAP_NET_BIND_SERVICE: set CapabilityBoundingSet and AmbientCapabilities \
                 with `systemctl edit highwater`."
            ));
        }
    }
}
