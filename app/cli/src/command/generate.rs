//! `highwater generate`: prints the files for Grafana and Prometheus.

use std::io::Write;

use clap::{Args, Subcommand};
use highwater_http::generate;

use super::failure::Failure;
use crate::command::terminal;

const EXAMPLES: &str = "\
Examples:
  highwater generate scrape a:9640 b:9640 c:9640   the scrape job for prometheus.yml
  highwater generate alerts > highwater.rules.yml
  highwater generate dashboard > highwater.json";

const DASHBOARD_EXAMPLES: &str = "\
Examples:
  highwater generate dashboard > highwater.json    then import the file in Grafana";

const ALERTS_EXAMPLES: &str = "\
Examples:
  highwater generate alerts > /etc/prometheus/highwater.rules.yml
  highwater generate alerts --job staging          for the brokers of the scrape job staging";

const SCRAPE_EXAMPLES: &str = "\
Examples:
  highwater generate scrape > prometheus.yml       for a broker on this machine
  highwater generate scrape a:9640 b:9640 c:9640   list every broker of the cluster";

/// The files that can be generated.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum GenerateCommand {
    /// Print a Grafana dashboard as JSON.
    #[command(alias = "grafana", after_help = DASHBOARD_EXAMPLES)]
    Dashboard,
    /// Print Prometheus alerting rules.
    #[command(after_help = ALERTS_EXAMPLES)]
    Alerts(Job),
    /// Print a Prometheus scrape configuration.
    #[command(after_help = SCRAPE_EXAMPLES)]
    Scrape {
        /// The HTTP listeners of the brokers.
        #[arg(value_name = "HOST:PORT", default_value = "127.0.0.1:9640")]
        #[arg(value_delimiter = ',', value_parser = target)]
        targets: Vec<String>,
        #[command(flatten)]
        job: Job,
    },
}

/// The option that names the scrape job.
#[derive(Args)]
pub struct Job {
    /// The name of the Prometheus job that scrapes the cluster; use one job per cluster.
    #[arg(long, value_name = "NAME", default_value = "highwater", value_parser = job_name)]
    job: String,
}

fn job_name(text: &str) -> Result<String, &'static str> {
    let name = generate::is_job_name(text).then(|| text.to_owned());
    name.ok_or("use only letters, digits and - _ . / :")
}

fn target(text: &str) -> Result<String, &'static str> {
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "-_.:[]".contains(it);
    let is_valid = !host.is_empty() && host.chars().all(is_plain) && port.parse::<u16>().is_ok();
    let target = is_valid.then(|| text.to_owned());
    target.ok_or("expected HOST:PORT without a scheme, such as broker-1:9640")
}

/// Prints the file.
///
/// # Errors
/// If standard output is closed.
pub fn run(command: &GenerateCommand) -> Result<(), Failure> {
    let text = match command {
        GenerateCommand::Dashboard => generate::dashboard(),
        GenerateCommand::Alerts(Job { job }) => generate::alerts(job),
        GenerateCommand::Scrape { targets, job } => generate::scrape_config(&job.job, targets),
    };
    Ok(terminal::stdout().write_all(text.as_bytes())?)
}
