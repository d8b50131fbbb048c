//! `highwater dump` and `highwater apply`: the configuration of a cluster as one TOML file.
//!
//! ```text
//!  cluster --present--> Declaration --write--> file
//!  file -----parse----> Declaration --plan, with that of the cluster--> steps --execute--> cluster
//! ```

mod declaration;
mod execute;
mod parse;
mod plan;
mod present;
mod source;
mod write;

use std::io::Write;
use std::path::PathBuf;

use clap::Args;
use highwater_client::kafka::Client;
use highwater_client::login::Sasl;

use self::execute::Executor;
use self::plan::Plan;
use self::present::Present;
use self::source::Source;
use super::confirm::accept_losses;
use super::failure::{Failure, exit};
use super::{Bootstrap, link, output, terminal};

pub(super) const DUMP_EXAMPLES: &str = "\
Examples:
  highwater dump > cluster.toml
  highwater dump -b kafka-1:9092 > cluster.toml     from Apache Kafka

The file has no secrets, records or offsets. docs/operators/apply.md describes it.";

pub(super) const APPLY_EXAMPLES: &str = "\
Examples:
  highwater apply -f cluster.toml
  highwater apply -f cluster.toml --prune --dry-run     exits with 7 if the cluster differs

The command prints the differences, and changes only those. An invalid file changes nothing.
docs/operators/apply.md describes the file.";

#[derive(Args)]
pub(super) struct DumpArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
}

#[derive(Args)]
pub(super) struct ApplyArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The TOML file.
    #[arg(short, long)]
    file: PathBuf,
    /// Also remove what the file lacks, including topics and their records.
    #[arg(long)]
    prune: bool,
    /// Do not ask for confirmation if something would be removed or lost.
    #[arg(short, long)]
    yes: bool,
    /// Show the differences, without changing anything.
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn dump(args: &DumpArgs) -> Result<(), Failure> {
    let present = Present::read(&mut args.bootstrap.connect()?)?;
    write!(terminal::stdout(), "{}", write::to_toml(&present))?;
    for omission in &present.omissions {
        output::note(&format!("warning: not in the file: {omission}"));
    }
    let secrets = present.declaration.missing_secrets();
    if !secrets.is_empty() {
        output::note(&format!(
            "The file has {{}} in place of these secrets, which another cluster needs: {}.",
            secrets.join(", ")
        ));
    }
    Ok(())
}

pub(super) fn apply(args: &ApplyArgs) -> Result<(), Failure> {
    let source = Source::read(&args.file)?;
    let wanted = parse::parse(&source, args.bootstrap.login.client_config.as_deref())?;
    let (addresses, login) = args.bootstrap.resolve()?;
    let mut client = Client::connect(&addresses.list(), &login)?;
    let mut present = Present::read(&mut client)?;
    if !present.is_highwater {
        return Err(Failure::failed(
            "`apply` works only with Highwater; `dump` also reads Kafka",
        ));
    }
    present.learn_secrets(&mut client, &wanted)?;
    let plan = Plan::new(&wanted, &present, args.prune).map_err(|it| source.failure(it))?;
    let mut executor = Executor {
        client,
        plan: &plan,
        present: &present,
    };
    executor.validate()?.map_err(|it| source.failure(it))?;
    for warning in &plan.warnings {
        output::note(&format!("warning: {}", source.located(warning)));
    }
    if plan.differences.is_empty() {
        return Ok(writeln!(terminal::stdout(), "no differences")?);
    }
    let differences = Vec::from_iter(plan.differences.iter().map(|it| terminal::printable(it)));
    writeln!(terminal::stdout(), "{}", differences.join("\n"))?;
    let losses = executor.losses();
    if args.dry_run {
        losses.iter().for_each(|loss| output::note(loss));
        return Err(Failure::silent(exit::DRIFT));
    }
    for link in &plan.links {
        link::add::warn_of_plaintext(&link.definition, &addresses.list(), &login);
    }
    accept_losses(&losses, args.yes)?;
    let own_user = match &login.sasl {
        Some(Sasl::Password { user, .. }) => Some(user.as_str()),
        _ => None,
    };
    executor.execute(own_user).map_err(|failure| Failure {
        message: format!("{failure}\nSome changes may have been made. Another run makes the rest."),
        ..failure
    })?;
    let count = output::count(plan.differences.len() as u64, "change");
    Ok(writeln!(terminal::stdout(), "made {count}")?)
}
