//! Accepts the spellings that people know from mosquitto's clients, kcat and the shell.

use std::ffi::OsString;

use clap::error::{ContextKind, ErrorKind};
use clap::{Args, CommandFactory, FromArgMatches};

use super::Cli;
use super::usage_error::hide_secrets;

/// A Kafka topic, as an argument or as an option.
#[derive(Args)]
pub(super) struct TopicArg {
    /// The topic; also -t TOPIC.
    #[arg(required = true)]
    topic: Option<String>,
    #[arg(
        short = 't',
        long = "topic",
        value_name = "TOPIC",
        hide = true,
        conflicts_with = "topic"
    )]
    topic_option: Option<String>,
}

impl TopicArg {
    pub(super) fn name(&self) -> &str {
        let name = self.topic.as_ref().or(self.topic_option.as_ref());
        name.expect("one of them is required")
    }
}

/// Parses `args`, which start with the program's name.
///
/// # Errors
/// A usage error, or the help text. Call its `exit`.
pub fn parse(mut args: Vec<OsString>) -> Result<Cli, clap::Error> {
    // In these commands, -h is followed by a host.
    if let [_, name, flag] = &mut args[..]
        && (name == "pub" || name == "sub")
        && flag == "-h"
    {
        *flag = "--help".into();
    }
    let mut root = with_verb_aliases(Cli::command());
    match root.try_get_matches_from_mut(&args) {
        Ok(matches) => Cli::from_arg_matches(&matches),
        // A script would take the help's exit code 0 for success.
        Err(error) if error.kind() == ErrorKind::DisplayHelp && has_host_option(&args) => {
            let why = "-h prints the help of this command and takes no value. To name a broker, use \
                       -b HOST:PORT.\n";
            Err(clap::Error::raw(ErrorKind::UnknownArgument, why))
        }
        // Clap advises to pass it as a value, so `pub a -r -- -n` would retain the payload "-n".
        Err(mut error) if error.kind() == ErrorKind::UnknownArgument => {
            error.remove(ContextKind::Suggested);
            Err(hide_secrets(error, &args))
        }
        Err(error) => Err(hide_secrets(error, &args)),
    }
}

fn has_host_option(args: &[OsString]) -> bool {
    let is_host =
        |pair: &[OsString]| pair[0] == "-h" && !pair[1].as_encoded_bytes().starts_with(b"-");
    args.windows(2).any(is_host) && !args.iter().any(|it| it == "--help")
}

fn with_verb_aliases(command: clap::Command) -> clap::Command {
    let command = command.mut_subcommands(with_verb_aliases);
    match command.get_name() {
        "list" => command.alias("ls"),
        "delete" | "remove" => command.alias("rm"),
        _ => command,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_option_is_not_suggested_as_a_value() {
        let parsed = parse(["highwater", "pub", "a", "-n"].map(OsString::from).into());
        let message = parsed.err().expect("-n is unknown").to_string();
        assert!(!message.contains("-- -n"), "{message}");
    }

    #[test]
    fn a_command_line_runs_or_prints_help_or_is_a_usage_error() {
        for (line, exit_code) in [
            ("topic ls", None),
            ("group rm g", None),
            ("bridge rm b", None),
            ("pub -t a -m -h", None),
            ("pub -h", Some(0)),
            ("sub -h gateway --help", Some(0)),
            ("produce -h", Some(0)),
            ("pub -h gateway", Some(2)),
            ("pub -t a -m 1 -h", Some(2)),
            ("pub -t a b", Some(2)),
            ("pub a 1 -m 2", Some(2)),
            ("produce", Some(2)),
            ("produce -h gateway -t a", Some(2)),
            ("topic list -h gateway", Some(2)),
            ("consume a --since 1h --offset 0", Some(2)),
        ] {
            let args = ["highwater"].into_iter().chain(line.split(' '));
            let parsed = parse(args.map(OsString::from).collect());
            assert_eq!(parsed.err().map(|it| it.exit_code()), exit_code, "{line}");
        }
    }
}
