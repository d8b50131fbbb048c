//! `highwater doctor`: follows a Kafka client's connections hop by hop, and names the broken one.

mod advertised;
mod cluster;
mod identify;
mod mqtt;
mod report;
mod route;

use std::thread;
use std::time::Duration;

use clap::Args;
use highwater_client::login::Login;

use super::bootstrap::{self, Addresses};
use super::failure::Failure;
use super::output::Output;
use super::{Bootstrap, mqtt_args};
use crate::units;
use advertised::Entry;
use identify::Protocol;
use report::{Role, Section};
use route::Route;

const EXAMPLES: &str = "\
Examples:
  highwater doctor localhost:9092
  highwater doctor broker.example:9093 --ca ca.pem --user alice --mqtt broker.example:8883
  highwater doctor localhost:9092 -o json | jq -r '.problems[].cause'

Run it where the failing client runs, with that client's address and login. It checks DNS, TCP,
TLS, ApiVersions, the login and Metadata for that address, then for the address that each broker
advertises, and finally the cluster's health. It changes nothing, and works with any Kafka broker.

Exit code of the first broken hop: 3 cannot connect, 4 login failed, 5 no response, 1 other.";

/// Arguments of `doctor`.
#[derive(Args)]
#[command(after_help = EXAMPLES)]
pub struct DoctorArgs {
    /// The client's bootstrap brokers [default: --bootstrap].
    #[arg(value_name = "HOST:PORT", value_parser = bootstrap::parse)]
    address: Option<Addresses>,
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Also check this MQTT listener, with the same TLS options and login.
    #[arg(long, value_name = "HOST:PORT", value_parser = bootstrap::parse_mqtt)]
    mqtt: Option<Addresses>,
    /// How long to wait for each hop.
    #[arg(long, value_name = "DURATION", default_value = "3s")]
    #[arg(value_parser = units::seconds::<u16>)]
    timeout: u16,
    /// Output format.
    #[arg(short, long, value_enum, default_value = "table")]
    output: Output,
}

/// What applies to every connection.
struct Options {
    login: Login,
    /// The limit of each hop.
    timeout: Duration,
}

/// Runs `doctor`.
///
/// # Errors
/// A silent [`Failure`] with the exit code of the first broken hop.
pub fn run(mut args: DoctorArgs) -> Result<(), Failure> {
    if args.timeout == 0 {
        return Err(Failure::usage("--timeout must be at least 1s."));
    }
    args.bootstrap.bootstrap = args.address.or(args.bootstrap.bootstrap);
    let (addresses, login) = args.bootstrap.resolve()?;
    if let Some(mqtt) = &args.mqtt {
        mqtt.check_protocol(&login)?;
        mqtt_args::check_login(&login)?;
    }
    let timeout = Duration::from_secs(args.timeout.into());
    let options = Options { login, timeout };

    let (mut sections, entry) = check_bootstrap(&addresses.list(), &options);
    let (options, entry) = (&options, entry.as_ref());
    thread::scope(|scope| {
        let brokers = entry.into_iter().flat_map(|entry| {
            let ids = entry.overview.cluster.brokers.keys();
            ids.map(move |id| scope.spawn(move || advertised::check(entry, *id, options)))
        });
        let mut checks: Vec<_> = brokers.collect();
        checks.extend(entry.map(|entry| scope.spawn(move || cluster::check(entry))));
        let mqtt = args.mqtt.map(|address| address.mqtt(&options.login));
        checks.extend(mqtt.map(|addr| scope.spawn(move || mqtt::check(&addr, entry, options))));
        sections.extend(
            checks
                .into_iter()
                .map(|it| it.join().expect("a panic aborts")),
        );
    });
    if let Some(entry) = entry
        && let Some(section) = sections
            .iter_mut()
            .find(|it| matches!(it.role, Role::Cluster))
    {
        cluster::check_health(section, entry);
    }
    report::print(&sections, args.output)
}

/// Checks all bootstrap addresses in parallel, and returns what the first working one reports.
fn check_bootstrap(addresses: &[String], options: &Options) -> (Vec<Section>, Option<Entry>) {
    let check = |addr: &String| {
        let mut route = Route::new(Role::Bootstrap, addr, Protocol::Kafka, options);
        let entry = Entry::find(&mut route);
        (route.section, entry)
    };
    thread::scope(|scope| {
        let checks = addresses.iter().map(|addr| scope.spawn(|| check(addr)));
        let (mut sections, mut first) = (Vec::new(), None);
        for check in checks.collect::<Vec<_>>() {
            let (section, entry) = check.join().expect("a panic aborts");
            sections.push(section);
            first = first.or(entry);
        }
        (sections, first)
    })
}
