//! `highwater schema`: the schema registry's REST API, through a Kafka listener.

mod file;

use std::io::Write;

use clap::{Args, Subcommand};
use highwater_client::kafka::Client;
use highwater_history::registry_message;
use highwater_schema::escape;
use serde_json::{Value, json};

use super::confirm::confirm;
use super::failure::{Failure, exit};
use super::output::{self, Output};
use super::{ListArgs, terminal};
use file::SchemaFile;

const REGISTER_EXAMPLES: &str = "\
Examples:
  highwater schema register orders-value order.avsc
  highwater schema register orders-value order.proto --reference money.proto=money
  highwater schema check orders-value order.avsc       exit with 1 if it is incompatible

Serializers look for the schema of the topic T under the subjects T-value and T-key.";

/// The subcommands of `schema`.
#[derive(Subcommand)]
pub enum SchemaCommand {
    /// List the subjects with their latest versions, or all versions of one.
    List {
        /// The subject whose versions are listed.
        subject: Option<String>,
        /// Include what is soft-deleted.
        #[arg(long)]
        deleted: bool,
        #[command(flatten)]
        common: ListArgs,
    },
    /// Print the text of a schema.
    Show(ShowArgs),
    /// Add a version to a subject, if it is compatible.
    #[command(after_help = REGISTER_EXAMPLES)]
    Register(SchemaFile),
    /// Test whether a schema could be registered.
    #[command(after_help = REGISTER_EXAMPLES)]
    Check(SchemaFile),
    /// Soft-delete a subject or a version, or delete a soft-deleted one permanently.
    Delete(DeleteArgs),
    /// Show or change the compatibility level and the mode, of the registry or of a subject.
    Config(ConfigArgs),
}

/// Arguments of `schema show`.
#[derive(Args)]
pub struct ShowArgs {
    /// The subject.
    #[arg(required_unless_present = "id")]
    subject: Option<String>,
    /// The version.
    #[arg(long, default_value = "latest")]
    version: String,
    /// Show the schema with this id, which a record names.
    #[arg(long, conflicts_with_all = ["subject", "version"])]
    id: Option<u32>,
    #[command(flatten)]
    common: ListArgs,
}

/// Arguments of `schema delete`.
#[derive(Args)]
pub struct DeleteArgs {
    /// The subject.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    subject: String,
    /// Delete only this version.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    version: Option<String>,
    /// Delete permanently. Records with these schemas can then no longer be decoded.
    #[arg(long)]
    permanent: bool,
    /// Do not ask for confirmation of a permanent delete.
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    common: ListArgs,
}

/// Arguments of `schema config`.
#[derive(Args)]
pub struct ConfigArgs {
    /// The subject [default: the whole registry].
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    subject: Option<String>,
    /// Set the level: BACKWARD, FORWARD or FULL, each also with _TRANSITIVE; NONE; or default.
    #[arg(long, value_name = "LEVEL")]
    compatibility: Option<String>,
    /// Set the mode: READWRITE, READONLY, IMPORT, or default.
    #[arg(long)]
    mode: Option<String>,
    /// Allow the mode IMPORT although there are schemas.
    #[arg(long, requires = "mode")]
    force: bool,
    #[command(flatten)]
    common: ListArgs,
}

pub(super) fn run(command: SchemaCommand) -> Result<(), Failure> {
    match command {
        SchemaCommand::List {
            subject,
            deleted,
            common,
        } => list(subject.as_deref(), deleted, &common),
        SchemaCommand::Show(args) => show(&args),
        SchemaCommand::Register(file) => file.register(),
        SchemaCommand::Check(file) => file.check(),
        SchemaCommand::Delete(args) => delete(&args),
        SchemaCommand::Config(args) => config(&args),
    }
}

/// The JSON of a successful response.
fn call(client: &mut Client, method: &str, target: &str, body: &Value) -> Result<Value, Failure> {
    let (status, body) = client.call_registry(method, target, body.to_string().into_bytes())?;
    if status == 200 {
        let invalid =
            |error| Failure::failed(format!("the registry's response is invalid: {error}"));
        return serde_json::from_slice(&body).map_err(invalid);
    }
    let code = match status {
        403 => exit::NOT_AUTHORISED,
        _ => exit::FAILED,
    };
    let message = registry_message(&body)
        .replace("Set permanent=true", "Add --permanent")
        .replace("Set force=true", "Add --force");
    Err(Failure { code, message })
}

fn get(client: &mut Client, target: &str) -> Result<Value, Failure> {
    call(client, "GET", target, &Value::Null)
}

/// A string or a number as a table cell.
fn cell(value: &Value) -> String {
    let text = value.as_str();
    text.map_or_else(|| value.to_string(), str::to_owned)
}

/// The fields of `object` that `header` names, as a table row.
fn row(object: &Value, header: &[&str]) -> Vec<String> {
    header.iter().map(|name| cell(&object[name])).collect()
}

/// Prints `object`, or the fields that `header` names.
fn print_object(output: Output, object: &Value, header: &[&str]) -> Result<(), Failure> {
    output::print(output, object, header, &[row(object, header)]).map_err(Failure::from)
}

fn list(subject: Option<&str>, has_deleted: bool, common: &ListArgs) -> Result<(), Failure> {
    let client = &mut common.bootstrap.connect()?;
    let (prefix, is_latest_only) = (escape(subject.unwrap_or_default()), subject.is_none());
    let deleted = format!("deleted={has_deleted}");
    if subject.is_some() {
        get(client, &format!("/subjects/{prefix}/versions?{deleted}"))?;
    }
    let target = format!("/schemas?subjectPrefix={prefix}&latestOnly={is_latest_only}&{deleted}");
    let header = &["subject", "version", "id", "format", "deleted"][..4 + usize::from(has_deleted)];
    let mut all = Vec::new();
    for version in get(client, &target)?.as_array().into_iter().flatten() {
        if subject.is_none_or(|subject| version["subject"] == subject) {
            all.push(json!({
                "subject": version["subject"],
                "version": version["version"],
                "id": version["id"],
                "format": version["schemaType"].as_str().unwrap_or("AVRO"),
                "deleted": version["deleted"] == true,
            }));
        }
    }
    let rows = Vec::from_iter(all.iter().map(|version| row(version, header)));
    Ok(output::print(common.output, &all.into(), header, &rows)?)
}

fn show(args: &ShowArgs) -> Result<(), Failure> {
    let subject = escape(args.subject.as_deref().unwrap_or_default());
    let (version, has_deleted) = (escape(&args.version), args.version != "latest");
    let target = match args.id {
        Some(id) => format!("/schemas/ids/{id}"),
        None => format!("/subjects/{subject}/versions/{version}?deleted={has_deleted}"),
    };
    let schema = get(&mut args.common.bootstrap.connect()?, &target)?;
    match args.common.output {
        Output::Json => output::print_json(&schema)?,
        Output::Table => writeln!(terminal::stdout(), "{}", cell(&schema["schema"]).trim_end())?,
    }
    Ok(())
}

fn delete(args: &DeleteArgs) -> Result<(), Failure> {
    let (subject, client) = (&args.subject, &mut args.common.bootstrap.connect()?);
    let mut target = format!("/subjects/{}", escape(subject));
    let mut which = "all versions".to_owned();
    if let Some(version) = &args.version {
        target = format!("{target}/versions/{}", escape(version));
        which = format!("version {version}");
    }
    let mut state = "soft-deleted";
    if args.permanent {
        let plan = format!(
            "{which} of subject {subject:?} permanently, so that their records can no longer be decoded"
        );
        confirm(args.yes, "delete", &plan, "nothing was deleted")?;
        state = "deleted permanently";
    }
    let target = format!("{target}?permanent={}", args.permanent);
    let deleted = call(client, "DELETE", &target, &Value::Null)?;
    let versions = deleted.as_array().cloned().unwrap_or_else(|| vec![deleted]);
    let row = |version| vec![subject.clone(), cell(version), state.to_owned()];
    let rows = Vec::from_iter(versions.iter().map(row));
    let json = json!({"subject": subject, "versions": versions, "permanent": args.permanent});
    let header = ["subject", "version", "state"];
    Ok(output::print(args.common.output, &json, &header, &rows)?)
}

fn config(args: &ConfigArgs) -> Result<(), Failure> {
    let client = &mut args.common.bootstrap.connect()?;
    let subject = escape(args.subject.as_deref().unwrap_or_default());
    let mut changes = [
        ("config", "compatibility", &args.compatibility),
        ("mode", "mode", &args.mode),
    ];
    // The level cannot change in the mode READONLY.
    let new_mode = args.mode.as_deref().unwrap_or_default();
    if !new_mode.eq_ignore_ascii_case("READONLY") {
        changes.reverse();
    }
    for (path, field, value) in changes {
        let target = format!("/{path}/{subject}?force={}", args.force);
        match value.as_deref() {
            Some("default") => drop(call(client, "DELETE", &target, &Value::Null)?),
            Some(value) => drop(call(client, "PUT", &target, &json!({field: value}))?),
            None => {}
        }
    }
    let level =
        &get(client, &format!("/config/{subject}?defaultToGlobal=true"))?["compatibilityLevel"];
    let mode = &get(client, &format!("/mode/{subject}?defaultToGlobal=true"))?["mode"];
    let json = json!({"subject": args.subject, "compatibility": level, "mode": mode});
    print_object(args.common.output, &json, &["compatibility", "mode"])
}
