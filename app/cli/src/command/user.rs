//! `highwater user`: list, set and delete the users that log in with a password.

mod import;

use std::io::Write;
use std::path::PathBuf;

use clap::{Args, Subcommand, value_parser};
use highwater_client::admin::{credential_name, user_name};
use highwater_client::kafka::Client;
use highwater_client::login::{Sasl, read_secret, shell_word};
use highwater_sasl::Credential;
use highwater_types::Secret;
use serde_json::json;

use super::confirm::confirmed;
use super::failure::Failure;
use super::login_args::prompt;
use super::mosquitto::ImportArgs;
use super::{Bootstrap, ListArgs, output};
use crate::command::terminal;

const EXAMPLES: &str = "\
Examples:
  highwater user set alice
  highwater user list
  highwater user delete alice

A user logs in with the same password over Kafka (SCRAM or PLAIN) and MQTT. `highwater acl` gives
it rights. Clients with a certificate or a token need no entry here.";

const LIST_EXAMPLES: &str = "\
Examples:
  highwater user list
  highwater user list -o json | jq -r '.[].name'";

const SET_EXAMPLES: &str = "\
Examples:
  highwater user set alice                                      prompts for the password
  highwater user set alice --new-password-file alice.password
  highwater user set alice --grace 1h                           a planned rotation
  pass show alice | highwater user set alice --new-password-file /dev/stdin

Sets SCRAM-SHA-256 and SCRAM-SHA-512; the password itself is not sent. New logins need the new
password at once. Open connections of the user are closed, with --grace only after that time.";

const DELETE_EXAMPLES: &str = "\
Examples:
  highwater user delete alice

The user's connections are closed. Its ACLs remain; `highwater acl delete alice` deletes them.";

const ITERATIONS: std::ops::RangeInclusive<i64> =
    Credential::ITERATIONS_MIN as i64..=Credential::ITERATIONS_MAX as i64;

/// The `user` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum UserCommand {
    /// List the users and their mechanisms.
    #[command(after_help = LIST_EXAMPLES)]
    List(ListArgs),
    /// Create a user, or change its password.
    #[command(after_help = SET_EXAMPLES)]
    Set(SetArgs),
    /// Delete a user.
    #[command(after_help = DELETE_EXAMPLES)]
    Delete(DeleteArgs),
    /// Create the users of a mosquitto password file.
    #[command(after_help = import::EXAMPLES)]
    Import(ImportArgs),
}

/// Arguments of `user set`.
#[derive(Args)]
pub struct SetArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The user name.
    #[arg(value_parser = user_name)]
    name: String,
    /// The file with the new password [default: a prompt].
    #[arg(long, value_name = "FILE")]
    new_password_file: Option<PathBuf>,
    /// The PBKDF2 iteration count, 4096 to 16384.
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u16).range(ITERATIONS))]
    #[arg(default_value_t = Credential::ITERATIONS_MIN as u16)]
    iterations: u16,
    /// How long open connections of the user may stay, such as 10m [default: none].
    #[arg(long, value_name = "DURATION", value_parser = crate::units::duration_ms)]
    grace: Option<i64>,
}

/// Arguments of `user delete`.
#[derive(Args)]
pub struct DeleteArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The user name.
    #[arg(value_parser = user_name)]
    name: String,
    /// Do not ask for confirmation before deleting the user that is logged in.
    #[arg(short, long)]
    yes: bool,
    /// Show what would be deleted, without deleting it.
    #[arg(long)]
    dry_run: bool,
}

/// Runs a user command.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: UserCommand) -> Result<(), Failure> {
    match command {
        UserCommand::List(args) => list(&args),
        UserCommand::Set(args) => set(&args),
        UserCommand::Delete(args) => delete(&args),
        UserCommand::Import(args) => import::run(&args),
    }
}

fn list(args: &ListArgs) -> Result<(), Failure> {
    let (mut json, mut rows) = (Vec::new(), Vec::new());
    for (name, credentials) in args.bootstrap.connect()?.users()? {
        let names = credentials
            .iter()
            .map(|(hash, iterations)| credential_name(*hash, *iterations));
        let names: Vec<_> = names.collect();
        let counts: Vec<_> = credentials.values().map(i32::to_string).collect();
        let described = names.iter().zip(credentials.values());
        let described =
            described.map(|(name, count)| json!({"mechanism": name, "iterations": count}));
        json.push(json!({"name": name, "credentials": described.collect::<Vec<_>>()}));
        rows.push(vec![name.clone(), names.join(","), counts.join(",")]);
    }
    let header = ["user", "mechanisms", "iterations"];
    Ok(output::print(args.output, &json.into(), &header, &rows)?)
}

fn set(args: &SetArgs) -> Result<(), Failure> {
    let name = &args.name;
    let (addresses, login) = args.bootstrap.resolve()?;
    let password = match &args.new_password_file {
        Some(path) => read_secret(path, "the new password")?,
        None => prompt_twice(name)?,
    };
    let mut client = Client::connect(&addresses.list(), &login)?;
    client.set_password(
        name,
        &password,
        args.iterations,
        args.grace.map_or(0, i64::cast_unsigned),
        None,
    )?;
    Ok(writeln!(
        terminal::stdout(),
        "set the password of user {name:?}"
    )?)
}

fn prompt_twice(name: &str) -> Result<Secret, Failure> {
    let ask = |label: &str| prompt(label, "Pass --new-password-file FILE.");
    let password = ask(&format!("New password of {name}"))?;
    if password.expose().is_empty() || password != ask("Repeat the password")? {
        return Err(Failure::usage(
            "the passwords are empty or differ, so nothing was changed. Run the command again.",
        ));
    }
    Ok(password)
}

fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let name = &args.name;
    let (addresses, login) = args.bootstrap.resolve()?;
    let mut client = Client::connect(&addresses.list(), &login)?;
    client.users()?.remove(name).ok_or_else(|| {
        Failure::failed(format!(
            "user {name:?} does not exist. `highwater user list` shows the users."
        ))
    })?;
    if args.dry_run {
        return Ok(writeln!(terminal::stdout(), "would delete user {name:?}")?);
    }
    let is_self = matches!(&login.sasl, Some(Sasl::Password { user, .. }) if user == name);
    if is_self && !args.yes && !confirmed("delete", &format!("your own user {name:?}"))? {
        return Err(Failure::failed("cancelled: nothing was deleted"));
    }
    client.delete_user(name)?;
    writeln!(terminal::stdout(), "deleted user {name:?}")?;
    let command = format!("highwater acl delete {}", shell_word(name));
    Ok(writeln!(
        terminal::stderr(),
        "Its ACLs, if any, remain; `{command}` deletes them."
    )?)
}
