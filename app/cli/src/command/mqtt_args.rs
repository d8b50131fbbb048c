//! The options and argument parsers of the commands that use MQTT.

use std::num::NonZeroU16;

use clap::{ArgAction, Args};
use highwater_client::login::{Login, Sasl};
use highwater_client::mqtt::Connection;
use highwater_protocol_mqtt::{QoS, topic};
use highwater_sasl::{Mechanism, ScramHash};

use super::MQTT;
use super::bootstrap::{self, Addresses};
use super::confirm::accept_losses;
use super::failure::Failure;
use super::login_args::LoginArgs;
use crate::units;

/// How to connect to the broker.
#[derive(Args)]
#[command(disable_help_flag = true)]
pub(super) struct MqttArgs {
    /// The broker's MQTT listener; any node of a cluster [default: the host from --client-config, or
    /// 127.0.0.1; port 1883, or 8883 with TLS].
    #[arg(
        short = 'h',
        long,
        alias = "host",
        value_name = "HOST:PORT",
        env = MQTT,
        hide_env_values = true,
        value_parser = bootstrap::parse_mqtt
    )]
    mqtt: Option<Addresses>,
    /// The port, in place of the one in --mqtt.
    #[arg(short, long)]
    port: Option<NonZeroU16>,
    /// The client id; another client with the same id is disconnected [default: assigned by the
    /// broker].
    #[arg(short = 'i', long, value_name = "ID", value_parser = string)]
    client_id: Option<String>,
    /// Discard a stored session of --client-id without confirmation.
    #[arg(short, long, requires = "client_id")]
    yes: bool,
    /// The keep alive interval; 0 disables it.
    #[arg(long, value_name = "DURATION", value_parser = units::seconds::<u16>)]
    #[arg(default_value = "60s")]
    keep_alive: u16,
    /// Print help.
    #[arg(long, action = ArgAction::Help)]
    help: Option<bool>,
    #[command(flatten)]
    login: LoginArgs,
}

impl MqttArgs {
    pub(super) fn connect(&self) -> Result<Connection, Failure> {
        let (address, login) = self.resolve()?;
        self.connect_to(&address, login)
    }

    /// Combines the options with the client configuration. May prompt for a password.
    pub(super) fn resolve(&self) -> Result<(Addresses, Login), Failure> {
        let config = self.login.config()?;
        let address = match &self.mqtt {
            Some(address) => address.clone(),
            None => Addresses::configured(&config)?.with_port(None),
        };
        let address = match self.port {
            Some(port) => address.with_port(Some(port.get())),
            None => address,
        };
        let login = self.login.login(&config, Mechanism::Plain)?;
        address.check_protocol(&login)?;
        check_login(&login)?;
        Ok((address, login))
    }

    /// The Kafka listener and the login for it, from the result of [`MqttArgs::resolve`].
    pub(super) fn for_kafka(
        &self,
        address: &Addresses,
        mut login: Login,
        given: Option<Addresses>,
    ) -> Result<(Addresses, Login), Failure> {
        let config = self.login.config()?;
        let address = match (given, &self.mqtt) {
            (Some(given), _) => given,
            (None, Some(_)) => address.clone().with_port(None),
            (None, None) => Addresses::configured(&config)?,
        };
        if let Some(Sasl::Password { mechanism, .. }) = &mut login.sasl {
            *mechanism = self
                .login
                .mechanism(&config, Mechanism::Scram(ScramHash::Sha256))?;
        }
        address.check_protocol(&login)?;
        Ok((address, login))
    }

    pub(super) fn connect_to(
        &self,
        address: &Addresses,
        login: Login,
    ) -> Result<Connection, Failure> {
        let (addr, client_id) = (address.mqtt(&login), self.client_id.as_deref());
        if let Some(id) = client_id.filter(|it| !it.is_empty() && !self.yes) {
            let opened = Connection::open_if_unused(&addr, login.clone(), id, self.keep_alive)?;
            if let Some(connection) = opened {
                return Ok(connection);
            }
            let loss = format!(
                "Client {id:?} loses its stored session, with the subscriptions and the backlog \
                 that `highwater session describe` shows. If it is connected, it is disconnected, and \
                 its will is published."
            );
            accept_losses(&[loss], false)?;
        }
        Ok(Connection::open(
            &addr,
            login,
            client_id.unwrap_or(""),
            self.keep_alive,
        )?)
    }
}

/// The MQTT listener of a command that also uses the Kafka listener, with the same login.
#[derive(Args)]
pub(super) struct MqttListener {
    /// The MQTT listener of the same cluster [default: the bootstrap host; port 1883, or 8883 with
    /// TLS].
    #[arg(long, value_name = "HOST:PORT", env = MQTT, hide_env_values = true)]
    #[arg(value_parser = bootstrap::parse_mqtt)]
    mqtt: Option<Addresses>,
}

impl MqttListener {
    /// Returns the listener's address as `host:port`.
    pub(super) fn resolve(&self, bootstrap: &Addresses, login: &Login) -> Result<String, Failure> {
        let default = || bootstrap.clone().with_port(None);
        let address = self.mqtt.clone().unwrap_or_else(default);
        address.check_protocol(login)?;
        check_login(login)?;
        Ok(address.mqtt(login))
    }
}

/// Rejects credentials that MQTT cannot carry.
pub(super) fn check_login(login: &Login) -> Result<(), Failure> {
    match &login.sasl {
        Some(Sasl::Password { user, .. }) => match string(user) {
            Ok(_) => Ok(()),
            Err(why) => Err(Failure::usage(format!("invalid user name: {why}"))),
        },
        Some(Sasl::Token { .. }) | None => Ok(()),
    }
}

pub(super) fn qos(text: &str) -> Result<QoS, &'static str> {
    let qos = text.parse().ok().and_then(QoS::from_level);
    qos.ok_or("expected 0, 1 or 2")
}

/// Source: MQTT 5, 1.5.4.
pub(super) fn string(text: &str) -> Result<String, &'static str> {
    if text.len() > usize::from(u16::MAX) {
        return Err("longer than 65535 bytes");
    }
    let text = topic::as_string(text.as_bytes())
        .ok_or("MQTT strings must not contain control characters or noncharacters")?;
    Ok(text.to_owned())
}

pub(super) fn topic_name(text: &str) -> Result<String, &'static str> {
    let name = string(text)?;
    topic::as_name(name.as_bytes())
        .ok_or("a topic name must not be empty or contain the wildcards + and #")?;
    Ok(name)
}

pub(super) fn topic_filter(text: &str) -> Result<String, &'static str> {
    let filter = string(text)?;
    if !topic::is_valid_filter(&filter) {
        return Err(
            "not a topic filter: + must be a whole level and # the whole last level, as in \
             'sensors/+/temperature' or 'sensors/#'",
        );
    }
    Ok(filter)
}

pub(super) fn user_property(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    Ok((string(name)?, string(value)?))
}
