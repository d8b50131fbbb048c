//! `highwater import --mosquitto`: writes the settings and the data with which the packaged service
//! replaces a stopped mosquitto.

use std::io::Write;
use std::path::{self, Path, PathBuf};

use clap::{Args, ValueEnum};
use highwater_client::login::random_bytes;
use highwater_metadata::StaticSettings;
use highwater_metadata::settings::is_secret_key;
use highwater_mosquitto::{Options, Outcome, Plan};
use highwater_tools::ToolError;
use highwater_tools::mosquitto::{self, HostFiles, Owner, Target};

use crate::command::failure::Failure;
use crate::command::topic::key_value;
use crate::command::{CLIENT_CONFIG, output, terminal};
use crate::settings_file;
use crate::settings_sources::SERVICE_SETTINGS;
use crate::settings_sources::Sources;

/// What the packaged service uses.
const SERVICE_DATA_DIR: &str = "/var/lib/highwater";
const SERVICE_USER: &str = "highwater";

/// The arguments that only `--mosquitto` has.
#[derive(Args)]
#[group(multiple = true, conflicts_with = "kafka_log_dir")]
#[command(next_help_heading = "Options for --mosquitto")]
pub(super) struct MosquittoArgs {
    /// Show what each line becomes, and write nothing; mosquitto may be running.
    #[arg(long)]
    dry_run: bool,
    /// The settings file to write.
    #[arg(long, value_name = "FILE", default_value = SERVICE_SETTINGS)]
    config: PathBuf,
    /// Replace that file even if you have changed it; a copy is kept.
    #[arg(long)]
    replace_settings: bool,
    /// The user who runs the broker [default: highwater, if root runs the import].
    #[arg(long, value_name = "USER")]
    owner: Option<String>,
    /// The address for Kafka clients and for `highwater` commands; it always needs a login.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9092")]
    kafka: String,
    /// The address of the console; it always needs a login.
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:9640")]
    http: String,
    /// Write a further setting, such as mqtt.replay.enable=true; may be repeated.
    #[arg(short, value_name = "KEY=VALUE", value_parser = key_value)]
    c: Vec<(String, String)>,
    /// The user of a stored session, if the database has none; * is any other client id.
    #[arg(long, value_name = "CLIENT_ID=USER", value_parser = key_value)]
    session_user: Vec<(String, String)>,
    /// The version whose defaults apply; 1.6 listens on all addresses, and admits anonymous clients.
    #[arg(long, value_name = "VERSION", value_enum, default_value = "2")]
    mosquitto_version: Version,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Version {
    #[value(name = "1.6")]
    One,
    #[value(name = "2")]
    Two,
}

pub(super) fn run(
    config: &str,
    data_dir: Option<&Path>,
    salvage: bool,
    args: &MosquittoArgs,
) -> Result<(), Failure> {
    let target = target(data_dir, args)?;
    let options = options(&target, salvage, args);
    let mut database = Vec::new();
    let plan = highwater_mosquitto::plan(config, &HostFiles, &options, &mut database);
    let check_stopped = || match mosquitto::find_running(&plan, config.as_ref()) {
        Some(sign) => Err(ToolError::failed(format!(
            "mosquitto seems to be running, so its database is not current: {sign}. Stop it first: sudo systemctl stop mosquitto"
        ))),
        None => Ok(()),
    };
    if !args.dry_run {
        check_stopped()?;
    }
    write!(terminal::stdout(), "{}", plan.report)?;
    if let count @ 1.. = plan.report.count(Outcome::Stops) {
        return Err(Failure::failed(format!(
            "nothing was imported, because of {} above with STOPS THE IMPORT. You can edit a copy of the configuration, and import that.",
            output::count(count as u64, "line")
        )));
    }
    let settings = checked_settings(&plan)?;
    print_notes(&plan, &target)?;
    if args.dry_run {
        let obstacles = [check_stopped(), mosquitto::check_replaceable(&target)];
        for obstacle in obstacles.into_iter().filter_map(Result::err) {
            output::note(&format!("before the import: {obstacle}"));
        }
        if target.has_data() {
            let data_dir = target.data_dir.display();
            output::note(&format!(
                "before the import: stop Highwater, and move the contents of {data_dir} elsewhere"
            ));
        }
        output::note("This was a dry run, so nothing was written.");
        return Ok(());
    }
    let check = |path: &Path| check_settings_file(path).and_then(|()| check_stopped());
    let backups = mosquitto::import(&plan, &settings, &target, random_bytes, &check)?;
    print_next_steps(&plan, &target, &backups)
}

fn target(data_dir: Option<&Path>, args: &MosquittoArgs) -> Result<Target, Failure> {
    let absolute = |path: &Path| {
        let resolved = path::absolute(path)
            .ok()
            .filter(|path| path.to_str().is_some());
        resolved.ok_or_else(|| {
            Failure::usage(format!("cannot use the path {path:?} in a settings file."))
        })
    };
    let owner = match &args.owner {
        Some(name) => Some(Owner::named(name).ok_or_else(|| {
            Failure::usage(format!("there is no user {name:?}. Correct --owner."))
        })?),
        None => Owner::named(SERVICE_USER).filter(|_| Owner::can_be_set()),
    };
    if owner.is_none() && data_dir.is_none() && !args.dry_run {
        return Err(Failure::usage(
            "cannot write the files of the service. Install the package, and run the command with sudo; \
             or specify --data-dir and --config.",
        ));
    }
    Ok(Target {
        data_dir: absolute(data_dir.unwrap_or(SERVICE_DATA_DIR.as_ref()))?,
        settings_file: absolute(&args.config)?,
        replaces_settings: args.replace_settings,
        owner,
    })
}

fn options(target: &Target, salvage: bool, args: &MosquittoArgs) -> Options {
    let data_dir = ("data_dir".to_owned(), target.data_dir.display().to_string());
    Options {
        files_dir: target.files_dir().display().to_string(),
        kafka_address: args.kafka.clone(),
        http_address: args.http.clone(),
        settings: args.c.iter().cloned().chain([data_dir]).collect(),
        is_version_1: args.mosquitto_version == Version::One,
        salvage,
        is_dry_run: args.dry_run,
        session_users: args.session_user.iter().cloned().collect(),
        host_name: highwater_real_runtime::os::host_name().unwrap_or_default(),
        has_ipv6: mosquitto::has_ipv6(),
        now_ms: jiff::Timestamp::now().as_millisecond(),
    }
}

fn checked_settings(plan: &Plan<'_>) -> Result<StaticSettings, Failure> {
    let located = plan.settings.iter().map(|(key, value)| {
        (
            "the imported settings".to_owned(),
            key.clone(),
            value.clone(),
        )
    });
    settings_file::check(&[located.collect()]).map_err(|errors| {
        let lines = Vec::from_iter(errors.iter().map(ToString::to_string));
        Failure::usage(lines.join("\n"))
    })
}

/// Does what `config check` does, which also loads the certificates.
fn check_settings_file(path: &Path) -> Result<(), ToolError> {
    let failed = |why| {
        ToolError::failed(format!(
            "nothing was imported, because the broker would not start: {why}"
        ))
    };
    let (_, settings) = Sources::read_checked(Some(path), &[]).map_err(failed)?;
    highwater_node::check_settings(&settings).map_err(|error| failed(error.message))
}

fn print_notes(plan: &Plan<'_>, target: &Target) -> Result<(), Failure> {
    let (mut out, settings_file) = (terminal::stdout(), target.settings_file.display());
    writeln!(out, "\nSettings for {settings_file}:")?;
    for (key, value) in &plan.settings {
        let value = if is_secret_key(key) { "***" } else { value };
        writeln!(out, "    {key}={value}")?;
    }
    writeln!(out)?;
    if let count @ 1.. = plan.report.count(Outcome::NotKept) {
        writeln!(
            out,
            "Not kept: {} above.",
            output::count(count as u64, "line")
        )?;
    }
    plan.notes
        .iter()
        .try_for_each(|note| writeln!(out, "{note}"))?;
    if plan.files.keys().any(|name| name.ends_with(".pem")) {
        writeln!(
            out,
            "Certificates are copied to {}. When you renew one, replace its copy.",
            target.files_dir().display()
        )?;
    }
    if !plan
        .settings
        .keys()
        .any(|key| key.starts_with("log.retention."))
    {
        writeln!(
            out,
            "Every message is now kept on disk for seven days, and longer if an offline client waits for it.\n\
             For less, set log.retention.ms, for example to \"1d\", in {settings_file}."
        )?;
    }
    Ok(())
}

fn print_next_steps(plan: &Plan<'_>, target: &Target, backups: &[PathBuf]) -> Result<(), Failure> {
    let mut out = terminal::stdout();
    let (settings_file, admin_file) = (target.settings_file.display(), target.admin_file());
    writeln!(
        out,
        "\nImported into {}. mosquitto's files are unchanged.",
        target.data_dir.display()
    )?;
    for backup in backups {
        writeln!(out, "What was there before is now {}.", backup.display())?;
    }
    writeln!(
        out,
        "The super user is {}; its password is in {}.\n\nNext:",
        plan.admin,
        admin_file.display()
    )?;
    let is_service = target.settings_file == Path::new(SERVICE_SETTINGS)
        && target.data_dir == Path::new(SERVICE_DATA_DIR);
    if is_service {
        writeln!(
            out,
            "    sudo systemctl disable mosquitto\n    sudo systemctl enable --now highwater"
        )?;
    } else {
        writeln!(out, "    highwater start --config {settings_file}")?;
    }
    let sudo = if is_service { "sudo " } else { "" };
    Ok(writeln!(
        out,
        "    {sudo}{CLIENT_CONFIG}={} highwater session list",
        admin_file.display()
    )?)
}
