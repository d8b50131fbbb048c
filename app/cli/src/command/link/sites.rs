//! `highwater link sites` and `link forget`: the Highwaters that push to this cluster.

use std::io::Write;

use clap::Args;
use highwater_client::admin::links::seconds_text;
use highwater_client::admin::sites::SiteView;
use highwater_protocol_admin::sites::SiteStatus;
use serde_json::json;

use crate::command::confirm::LossArgs;
use crate::command::failure::Failure;
use crate::command::output::{self, Output};
use crate::command::{Bootstrap, ListArgs, terminal};

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater link sites
  highwater link sites -o json | jq '.[] | select(.state == \"silent\")'

A site is a Highwater with a push link to this cluster, and is named by the user of that link. It is
running, blocked (its link waits for an operator there) or silent (it has not reported for a minute).

LAG and BEHIND are as in `highwater link status` at the site. COMMANDS counts the messages that wait for its
--down; a + marks a lower bound. A ? is not known now.";

pub(super) const FORGET_EXAMPLES: &str = "\
Examples:
  highwater link forget site7 --dry-run
  highwater link forget site7

The command drops the commands that wait for the site, and asks first. A site that still has its link
returns with its next report, and then gets only new commands.";

#[derive(Args)]
pub(in crate::command) struct ForgetArgs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The name or the cluster id of the site, as in `highwater link sites`.
    site: String,
    /// Only those of its links that are silent.
    #[arg(long)]
    silent: bool,
    #[command(flatten)]
    loss: LossArgs,
}

pub(super) fn list(args: &ListArgs) -> Result<(), Failure> {
    let sites = args.bootstrap.connect()?.sites()?;
    match args.output {
        Output::Json => Ok(output::print_json(&json!(Vec::from_iter(
            sites.iter().map(SiteView::of)
        )))?),
        Output::Table => Ok(terminal::stdout().write_all(table(&sites).as_bytes())?),
    }
}

pub(super) fn table(sites: &[SiteStatus]) -> String {
    let or_unknown = |text: Option<String>| text.unwrap_or_else(|| "?".to_owned());
    let rows = sites.iter().map(SiteView::of).map(|site| {
        vec![
            site.site.to_owned(),
            site.cluster_id.to_owned(),
            site.link.to_owned(),
            site.state.to_owned(),
            format!("{} ago", seconds_text(site.contact_age_ms)),
            or_unknown(site.lag_records.map(|lag| lag.to_string())),
            or_unknown(site.lag_ms.map(seconds_text)),
            site.commands_text(),
            site.version.to_owned(),
        ]
    });
    let header = [
        "site", "cluster", "link", "state", "contact", "lag", "behind", "commands", "version",
    ];
    output::table(&header, &Vec::from_iter(rows))
}

pub(super) fn forget(args: &ForgetArgs) -> Result<(), Failure> {
    let mut client = args.bootstrap.connect()?;
    let mut sites = client.sites()?;
    sites.retain(|it| {
        [&it.key.user, &it.site.report.cluster_id].contains(&&args.site)
            && (!args.silent || it.site.is_silent(it.now_ms))
    });
    if sites.is_empty() {
        let which = if args.silent { "silent site" } else { "site" };
        return Err(Failure::failed(format!(
            "there is no {which} {:?}; `highwater link sites` lists them",
            args.site
        )));
    }
    let name = |site: &SiteView<'_>| {
        format!(
            "site {:?} (cluster {}, link {})",
            site.site, site.cluster_id, site.link
        )
    };
    let losses = sites.iter().map(SiteView::of).map(|site| {
        if site.takes_commands {
            format!(
                "The {} is {}. Its waiting commands are dropped: {}.",
                name(&site),
                site.state,
                site.commands_text()
            )
        } else {
            format!(
                "The {} is {}, and raises no alert from now on.",
                name(&site),
                site.state
            )
        }
    });
    if args.loss.review(&Vec::from_iter(losses))? {
        for site in &sites {
            client.forget_site(&site.key)?;
            writeln!(terminal::stdout(), "forgot {}", name(&SiteView::of(site)))?;
        }
    }
    Ok(())
}
