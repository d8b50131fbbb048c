//! `highwater start`: runs a broker, single-node or in a cluster, until it receives a signal.

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use highwater_metadata::StaticSettings;
use highwater_metadata::settings::{Protocol, SettingError, parse_listeners};

use super::failure::Failure;
use super::topic::key_value;
use crate::kafka_settings::Report;
use crate::process::log::LogFormat;
use crate::process::{self, LevelFilter, Options};
use crate::settings_file::{FileError, LocatedSetting};
use crate::settings_sources::Sources;

const EXAMPLES: &str = "\
Examples:
  highwater start                                            data in ./highwater-data
  highwater start --insecure --kafka 0.0.0.0:9092 --advertised broker.example:9092
  highwater start --insecure --kafka :9092 --mqtt :1883      both protocols, open to any host
  highwater start --config highwater.toml -c num.partitions=8
  highwater start --config server.properties --insecure      with Kafka's settings file
  highwater start --ephemeral --kafka 127.0.0.1:0 --ready-file ready.json
  highwater start --nodes 3                                  three brokers, to try a cluster
  highwater start --node-id 1 --cluster 1@a:7001,2@b:7001,3@c:7001 --secret-file cluster.secret

Setting precedence, lowest to highest: default, --config FILE, the KAFKA_* variables of Kafka's
images, HIGHWATER_* variables, -c KEY=VALUE, other flags, `highwater config set`. Settings use
Kafka's names; `highwater config default` lists them all. The environment variable for
log.retention.ms is HIGHWATER_LOG_RETENTION_MS, and so on.
SIGTERM or Ctrl-C shuts down cleanly, and a second signal exits immediately. kill -9 loses nothing
that was acknowledged at durability=fsync. SIGHUP reloads certificates and token keys.

A cluster node waits until a majority of the nodes is up; a new cluster waits for all of them.";

/// Arguments of `start`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct StartArgs {
    /// The data directory [default: ./highwater-data, or ./highwater-cluster with --nodes].
    #[arg(short, long, value_name = "DIR", conflicts_with = "ephemeral")]
    data_dir: Option<PathBuf>,
    /// Listen address for Kafka clients; port 0 picks a free port [default: 127.0.0.1:9092].
    #[arg(short, long, value_name = "[NAME://]HOST:PORT")]
    kafka: Option<String>,
    /// Listen address for MQTT clients [default: 127.0.0.1:1883 if it is free; none with --kafka].
    #[arg(short, long, value_name = "[NAME://]HOST:PORT")]
    mqtt: Option<String>,
    /// Listen address for MQTT over WebSocket [default: none].
    #[arg(long, value_name = "[NAME://]HOST:PORT")]
    mqtt_ws: Option<String>,
    /// Listen address for MQTT over TLS [default: none].
    #[arg(long, value_name = "[NAME://]HOST:PORT")]
    mqtt_tls: Option<String>,
    /// Listen address for MQTT over WebSocket with TLS [default: none].
    #[arg(long, value_name = "[NAME://]HOST:PORT")]
    mqtt_wss: Option<String>,
    /// Listen address for the console, metrics and health checks [default: 127.0.0.1:9640 if it is
    /// free; none with --kafka].
    #[arg(long, value_name = "[NAME://]HOST:PORT")]
    http: Option<String>,
    /// Listen address for the same over TLS [default: none].
    #[arg(long, value_name = "[NAME://]HOST:PORT")]
    https: Option<String>,
    /// Allow listeners without authentication on addresses other than loopback.
    #[arg(long)]
    insecure: bool,
    /// Address advertised to clients [default: the listen address].
    #[arg(short, long, value_name = "[NAME://]HOST:PORT")]
    advertised: Option<String>,
    /// Write addresses and pid to this file as JSON when the broker is ready.
    #[arg(long, value_name = "FILE")]
    ready_file: Option<PathBuf>,
    /// Settings file: TOML, or Kafka's format if the name ends in .properties.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Override one setting; may be repeated.
    #[arg(short, value_name = "KEY=VALUE", value_parser = key_value)]
    c: Vec<(String, String)>,
    /// Use a temporary data directory that is removed on exit.
    #[arg(long)]
    ephemeral: bool,
    /// Run 2 to 9 brokers in this process, on consecutive ports starting at each listen address.
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(2..=9))]
    nodes: Option<u8>,
    /// Format of the log on standard error.
    #[arg(long, value_name = "FORMAT", default_value = "text", value_parser = log_format())]
    log_format: LogFormat,
    /// Most verbose level to log; overrides RUST_LOG [default: info].
    #[arg(long, value_name = "LEVEL", value_parser = log_level())]
    log_level: Option<LevelFilter>,
    /// This node's id in the cluster.
    #[arg(long, value_name = "NUMBER", help_heading = "Cluster")]
    node_id: Option<u32>,
    /// All nodes, including this one, with their inter-broker addresses.
    #[arg(long, value_name = "1@HOST:PORT,2@...", help_heading = "Cluster")]
    cluster: Option<String>,
    /// Inter-broker listen address [default: this node's address in --cluster].
    #[arg(long, value_name = "HOST:PORT", help_heading = "Cluster")]
    internal: Option<String>,
    /// File with the shared secret that authenticates nodes; required with ACLs, TLS or non-loopback addresses.
    #[arg(long, value_name = "FILE", help_heading = "Cluster")]
    secret_file: Option<PathBuf>,
}

/// Runs a broker until it receives a signal.
///
/// # Errors
/// See [`Failure`].
pub fn run(args: &StartArgs) -> Result<(), Failure> {
    let began = Instant::now();
    let (settings, report) = args.settings()?;
    process::run(Options {
        settings,
        notes: report.notes,
        warnings: report.warnings,
        ready_file: args.ready_file.clone(),
        ephemeral: args.ephemeral,
        nodes: args.nodes,
        default_port: args.kafka.is_none(),
        began,
        log_format: args.log_format,
        log_level: args.log_level,
    })
}

fn log_format() -> impl TypedValueParser<Value = LogFormat> {
    PossibleValuesParser::new(["text", "json"]).map(|name| match name.as_str() {
        "json" => LogFormat::Json,
        _ => LogFormat::Text,
    })
}

fn log_level() -> impl TypedValueParser<Value = LevelFilter> {
    PossibleValuesParser::new(["off", "error", "warn", "info", "debug"])
        .try_map(|name| name.parse::<LevelFilter>())
}

impl StartArgs {
    /// Merges and validates the settings from the file, the environment and the flags, reporting
    /// every invalid one.
    fn settings(&self) -> Result<(StaticSettings, Report), Failure> {
        let (file, flags) = (self.config.as_deref(), self.flags());
        let read = Sources::read(file, &self.c, flags, self.nodes.is_some());
        let mut sources = read.map_err(Failure::usage)?;
        let below_flags = [&sources.file[..], &sources.kafka, &sources.environment].concat();
        if let Some(name) = only_listener_name(&below_flags) {
            for (flag, _, list) in &mut sources.flags {
                if matches!(flag.as_str(), "--kafka" | "--advertised") {
                    *list = named(list, &name);
                }
            }
        }
        let settings = sources.check().map_err(|errors| {
            let lines: Vec<String> = errors.iter().map(setting_error_text).collect();
            let all = "`highwater config default` lists every setting.";
            Failure::usage(format!("{}\n{all}", lines.join("\n")))
        })?;
        let [mqtt_tls, mqtt_wss, https] = self.tls_listeners();
        require_tls("--mqtt-tls", mqtt_tls.as_deref(), &settings)?;
        require_tls("--mqtt-wss", mqtt_wss.as_deref(), &settings)?;
        require_tls("--https", https.as_deref(), &settings)?;
        Ok((settings, sources.report))
    }

    /// The listeners of `--mqtt-tls`, `--mqtt-wss` and `--https`, with their default names.
    fn tls_listeners(&self) -> [Option<String>; 3] {
        [
            (&self.mqtt_tls, "MQTT_TLS"),
            (&self.mqtt_wss, "MQTT_WSS"),
            (&self.https, "HTTPS"),
        ]
        .map(|(list, name)| list.as_ref().map(|list| named(list, name)))
    }

    /// The settings of the flags other than `-c`.
    fn flags(&self) -> Vec<LocatedSetting> {
        let path = |path: &Option<PathBuf>| path.as_ref().map(|path| path.display().to_string());
        let [mqtt_tls, mqtt_wss, https] = self.tls_listeners();
        let flags = [
            ("--kafka", "listeners", self.kafka.clone()),
            with_tls(
                ("--mqtt", &self.mqtt),
                ("--mqtt-tls", &mqtt_tls),
                "mqtt.listeners",
            ),
            with_tls(
                ("--mqtt-ws", &self.mqtt_ws),
                ("--mqtt-wss", &mqtt_wss),
                "mqtt.websocket.listeners",
            ),
            with_tls(
                ("--http", &self.http),
                ("--https", &https),
                "http.listeners",
            ),
            (
                "--insecure",
                "insecure",
                self.insecure.then(|| "true".to_owned()),
            ),
            (
                "--advertised",
                "advertised.listeners",
                self.advertised.clone(),
            ),
            ("--data-dir", "data_dir", path(&self.data_dir)),
            (
                "--node-id",
                "node.id",
                self.node_id.map(|id| id.to_string()),
            ),
            ("--cluster", "cluster.nodes", self.cluster.clone()),
            ("--internal", "internal.listener", self.internal.clone()),
            (
                "--secret-file",
                "cluster.secret.file",
                path(&self.secret_file),
            ),
        ];
        let flags = flags.into_iter();
        let flags =
            flags.filter_map(|(flag, key, value)| Some((flag.to_owned(), key.to_owned(), value?)));
        flags.collect()
    }
}

/// The name of the Kafka listener in `settings`, if there is exactly one. `--kafka HOST:PORT` moves
/// that listener, and does not replace it with one that has neither TLS nor a login.
fn only_listener_name(settings: &[LocatedSetting]) -> Option<String> {
    let (.., list) = settings.iter().rfind(|(_, key, _)| key == "listeners")?;
    let (name, _) = list.split_once("://").filter(|_| !list.contains(','))?;
    Some(name.trim().to_owned())
}

/// The listeners of a flag, with `name` for an entry that has none.
fn named(list: &str, name: &str) -> String {
    let entries = list.split(',').map(|entry| {
        if entry.contains("://") {
            entry.to_owned()
        } else {
            format!("{name}://{}", entry.trim())
        }
    });
    entries.collect::<Vec<_>>().join(",")
}

/// Joins the values of two flags that set `key`: one for plaintext listeners and one for TLS.
fn with_tls(
    plain: (&'static str, &Option<String>),
    tls: (&'static str, &Option<String>),
    key: &'static str,
) -> (&'static str, &'static str, Option<String>) {
    match (plain.1, tls.1) {
        (Some(one), Some(other)) => (plain.0, key, Some(format!("{one},{other}"))),
        (None, value) => (tls.0, key, value.clone()),
        (value, None) => (plain.0, key, value.clone()),
    }
}

/// Rejects a listener in `list` that the settings leave without the TLS that its `flag` promises.
fn require_tls(flag: &str, list: Option<&str>, settings: &StaticSettings) -> Result<(), Failure> {
    // Startup reports the other errors.
    let entries = list.and_then(|list| parse_listeners(list).ok());
    for entry in entries.into_iter().flatten() {
        if let Ok(listener) = settings.listener(Protocol::Mqtt, entry)
            && !listener.security.has_tls()
        {
            return Err(Failure::usage(format!(
                "{flag}: listener {} is {}; map it to SSL or SASL_SSL in \
                 listener.security.protocol.map.",
                listener.name, listener.security
            )));
        }
    }
    Ok(())
}

/// Formats a settings error. A value passed by flag is reported under the flag's name, since the
/// user never typed the setting's name.
fn setting_error_text(error: &FileError) -> String {
    match error {
        FileError::Invalid {
            place,
            error: SettingError::BadValue { value, why, .. },
        } if place.starts_with("--") => format!("{place} {value}: {why}"),
        _ => error.to_string(),
    }
}
