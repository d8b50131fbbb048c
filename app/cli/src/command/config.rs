//! `highwater config`: prints defaults, checks a settings file, and reads or changes the settings
//! of running brokers.

mod running;

use std::fmt::Write as _;
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use highwater_metadata::settings::{
    Key, Support, Update, broker_key, effective_broker_keys, shown_configs,
};
use serde_json::json;

use super::failure::Failure;
use super::output::{self, Output};
use super::topic::key_value;
use crate::command::terminal;
use crate::settings_sources::{SERVICE_SETTINGS, Sources};
use crate::units::setting::to_readable;

const EXAMPLES: &str = "\
Examples:
  highwater config default > highwater.toml
  highwater config check highwater.toml
  highwater config get num.partitions
  highwater config set num.partitions=3";

const DEFAULT_EXAMPLES: &str = "\
Examples:
  highwater config default > highwater.toml
  highwater config default -o json | jq -r '.[].name'";

const CHECK_EXAMPLES: &str = "\
Examples:
  highwater config check highwater.toml
  highwater config check highwater.toml -c num.partitions=8
  highwater config check highwater.toml -o json
  highwater config check server.properties -c insecure=true";

/// The `config` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum ConfigCommand {
    /// Print every setting with its default, as a file for `start --config`.
    #[command(after_help = DEFAULT_EXAMPLES)]
    Default(DefaultArgs),
    /// Check a settings file without starting a broker.
    #[command(after_help = CHECK_EXAMPLES)]
    Check(CheckArgs),
    /// Show the settings of a running broker.
    #[command(after_help = running::GET_EXAMPLES)]
    Get(running::GetArgs),
    /// Change cluster-wide settings at runtime.
    #[command(after_help = running::SET_EXAMPLES)]
    Set(running::SetArgs),
}

/// Arguments of `config default`.
#[derive(Args)]
pub struct DefaultArgs {
    /// Output format; `table` prints TOML.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Arguments of `config check`.
#[derive(Args)]
pub struct CheckArgs {
    /// The settings file, TOML or .properties; environment variables override it, as for `start`
    /// [default: /etc/highwater/highwater.toml, if the package has installed it].
    file: Option<PathBuf>,
    /// Override a setting of the file; may be repeated.
    #[arg(short, value_name = "KEY=VALUE", value_parser = key_value)]
    c: Vec<(String, String)>,
    /// Output format for the resulting settings.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// Runs a config command.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: ConfigCommand) -> Result<(), Failure> {
    match command {
        ConfigCommand::Default(args) => default(&args),
        ConfigCommand::Check(args) => check(&args),
        ConfigCommand::Get(args) => running::get(&args),
        ConfigCommand::Set(args) => running::set(&args),
    }
}

fn default(args: &DefaultArgs) -> Result<(), Failure> {
    match args.output {
        Output::Table => terminal::stdout().write_all(default_file().as_bytes())?,
        Output::Json => {
            let json = |key: &Key| {
                json!({
                    "name": key.name,
                    "aliases": key.aliases,
                    "default": key.default,
                    "values": key.kind.bounds_text().replace('`', ""),
                    "changes": changes(key),
                    "doc": key.doc.replace('`', ""),
                })
            };
            output::print_json(&effective_broker_keys().map(json).collect())?;
        }
    }
    Ok(())
}

/// The default settings file. Every key is commented out, so the file changes nothing as printed.
fn default_file() -> String {
    let mut text = "# Settings of a Highwater broker: `highwater start --config FILE`.\n\
                    # Every line shows a default; remove the `#` to change it.\n\
                    # Durations and sizes may have a unit, in quotes: \"7d\", \"1GiB\".\n"
        .to_owned();
    for key in effective_broker_keys() {
        let (doc, bounds) = (
            key.doc.replace('`', ""),
            key.kind.bounds_text().replace('`', ""),
        );
        let _ = write!(text, "\n# {doc}\n# {bounds}; changes {}.\n", changes(key));
        if key.default.is_none() {
            text.push_str("# Empty: not set.\n");
        }
        let value = key.default.unwrap_or_default();
        let plain = value.parse::<i64>().is_ok() || matches!(value, "true" | "false");
        let quote = if plain { "" } else { "\"" };
        // In TOML, a bare dotted key cannot continue a key that has a value.
        let continues = |other: &Key| key.name.starts_with(&format!("{}.", other.name));
        let name = if effective_broker_keys().any(continues) {
            format!("\"{}\"", key.name)
        } else {
            key.name.to_owned()
        };
        let _ = writeln!(text, "#{name} = {quote}{value}{quote}");
    }
    text
}

fn changes(key: &Key) -> &'static str {
    match key.update {
        Update::Dynamic => "at runtime",
        Update::AtStart => "on restart",
    }
}

fn check(args: &CheckArgs) -> Result<(), Failure> {
    // If it cannot be told whether the file exists, reading it reports why.
    let packaged = Some(Path::new(SERVICE_SETTINGS)).filter(|it| it.try_exists().unwrap_or(true));
    if args.file.is_none() {
        output::note(&match packaged {
            Some(path) => format!("checking {}", path.display()),
            None => "no file is given, so only the environment and -c are checked".to_owned(),
        });
    }
    let read = Sources::read_checked(args.file.as_deref().or(packaged), &args.c);
    let (sources, settings) = read.map_err(Failure::usage)?;
    let mut lines = sources.report.lines();
    let mut values = shown_configs(settings.values());
    values.retain(|name, _| match broker_key(name) {
        Ok(key) if matches!(key.support, Support::NoEffect) => {
            let note = format!("{name} has no effect: {}", key.doc);
            // The report covers only properties files and `KAFKA_*` variables.
            if !lines.iter().any(|line| line.ends_with(&note)) {
                lines.push(note);
            }
            false
        }
        _ => true,
    });
    for line in lines {
        writeln!(terminal::stderr(), "{line}")?;
    }
    highwater_node::check_settings(&settings)?;
    let rows: Vec<_> = values
        .iter()
        .map(|(key, value)| vec![key.to_string(), to_readable(key, value)])
        .collect();
    if rows.is_empty() && args.output == Output::Table {
        writeln!(
            terminal::stdout(),
            "ok: no settings are overridden, all defaults apply"
        )?;
        return Ok(());
    }
    output::print(args.output, &json!(values), &["setting", "value"], &rows)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings_file;

    #[test]
    fn the_default_file_is_valid_with_every_line_uncommented() {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let path = dir.path().join("highwater.toml");
        let active = |line: &str| match line.strip_prefix('#') {
            Some(rest) if !rest.starts_with(' ') => rest.to_owned(),
            _ => String::new(),
        };
        let text: Vec<String> = default_file().lines().map(active).collect();
        std::fs::write(&path, text.join("\n")).expect("the file is writable");
        let placed = settings_file::read_located(&path).expect("valid TOML");
        assert!(placed.len() > 20, "{placed:?}");
        let settings = settings_file::check(&[placed]).expect("every default is allowed");
        assert_eq!(settings.value("log.retention.ms"), None);
    }
}
