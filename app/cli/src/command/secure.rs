//! `highwater secure`: creates a local CA, certificates and the settings of a secured broker.

mod authority;
mod files;
mod node;
mod settings;

use std::io::Write;
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use highwater_client::login::{random_bytes, shell_word};
use highwater_real_runtime::time::rfc3339;
use rustls::pki_types::ServerName;

use super::failure::Failure;
use crate::units::{self, Unit, UnitError};
use authority::{Authority, Subject};
use files::{Directory, NewFile};
use node::Node;
use settings::Settings;

use crate::command::terminal;

const EXAMPLES: &str = "\
Examples:
  highwater secure init secure
  highwater start --config secure/broker.toml
  highwater secure cert secure sensor-7

These commands only write files; no broker needs to run. See docs/operators/security.md.";

const INIT_EXAMPLES: &str = "\
Examples:
  highwater secure init secure                           for clients on this machine
  highwater secure init secure --host broker.example --host 192.0.2.7
  highwater secure init secure --node a.example --node b.example --node c.example

The broker's settings turn on TLS, login and ACLs, with the super user admin. With --host the
broker listens on all interfaces and advertises the first host. No file is overwritten.
With --node, DIR/node-ID has the files for /etc/highwater on that node, and DIR itself stays on
your machine. See docs/operators/secured-cluster.md.";

const NODE_EXAMPLES: &str = "\
Examples:
  highwater secure node secure d.example

The node gets the next id, its own key, and the settings of the node with the highest id, except
for broker.rack. The other nodes need no change. See docs/operators/secured-cluster.md.";

const CERT_EXAMPLES: &str = "\
Examples:
  highwater secure cert secure sensor-7                  a client certificate, for User:sensor-7
  highwater secure cert secure node-2 --renew            extend the certificate of a node
  highwater secure cert secure server --renew            extend the broker's certificate
  highwater secure cert secure server --renew --host new.example

Writes DIR/NAME.pem and DIR/NAME-key.pem. --renew keeps the key and the hosts, and replaces only
the certificate, so a running broker never reads a certificate and a key that do not match.";

/// The name of the certificate that `init` issues.
const SERVER: &str = "server";

/// The longest validity that Apple's systems accept for a server certificate.
const DAYS_DEFAULT: u16 = 825;

/// The `secure` subcommands.
#[derive(Subcommand)]
#[command(after_help = EXAMPLES)]
pub enum SecureCommand {
    /// Create a CA, a broker certificate, an admin user, and settings for the broker and clients.
    #[command(after_help = INIT_EXAMPLES)]
    Init(InitArgs),
    /// Create the files of one more node of a cluster from `secure init --node`.
    #[command(after_help = NODE_EXAMPLES)]
    Node(NodeArgs),
    /// Issue or renew a certificate with the CA from `secure init`.
    #[command(after_help = CERT_EXAMPLES)]
    Cert(CertArgs),
}

/// Arguments of `secure init`.
#[derive(Args)]
pub struct InitArgs {
    /// The directory for the files; created if it is missing.
    dir: PathBuf,
    /// A DNS name or IP address of the brokers, in addition to loopback; may be repeated.
    #[arg(long = "host", value_name = "NAME", value_parser = host_pattern)]
    hosts: Vec<String>,
    /// The DNS name or IP address of one node of a cluster; repeat it for nodes 1, 2, 3 and so on.
    #[arg(long = "node", value_name = "HOST", value_parser = host)]
    nodes: Vec<String>,
}

/// Arguments of `secure node`.
#[derive(Args)]
pub struct NodeArgs {
    /// The directory that `secure init` wrote.
    dir: PathBuf,
    /// The node's DNS name or IP address.
    #[arg(value_name = "HOST", value_parser = host)]
    node: String,
    /// Another name for its certificate, such as that of a load balancer; may be repeated.
    #[arg(long = "host", value_name = "NAME", value_parser = host_pattern)]
    hosts: Vec<String>,
}

/// Arguments of `secure cert`.
#[derive(Args)]
pub struct CertArgs {
    /// The directory that `secure init` wrote.
    dir: PathBuf,
    /// The certificate's common name, and the name of its files.
    #[arg(value_parser = name)]
    name: String,
    /// Make it a broker's certificate for this DNS name or IP address; may be repeated.
    #[arg(long = "host", value_name = "NAME", value_parser = host_pattern)]
    hosts: Vec<String>,
    /// Replace the existing certificate.
    #[arg(long)]
    renew: bool,
    /// The validity in days.
    #[arg(long, default_value_t = DAYS_DEFAULT, value_parser = days)]
    days: u16,
}

fn days(text: &str) -> Result<u16, UnitError> {
    let days = units::positive(Unit::Days.parse(text, u16::MAX.into())?)?;
    Ok(u16::try_from(days).expect("the maximum was checked"))
}

/// Runs a secure command.
///
/// # Errors
/// See [`Failure`].
pub fn run(command: SecureCommand) -> Result<(), Failure> {
    match command {
        SecureCommand::Init(args) => init(&args),
        SecureCommand::Node(args) => add_node(&args),
        SecureCommand::Cert(args) => cert(&args),
    }
}

fn init(args: &InitArgs) -> Result<(), Failure> {
    let dir = Directory::new(&args.dir)?;
    let (authority, ca_files) = Authority::generate()?;
    let mut files = Vec::from(ca_files);
    let next_step = if args.nodes.is_empty() {
        let host = args
            .hosts
            .iter()
            .find(|host| !host.starts_with('*'))
            .cloned();
        let settings = Settings::generate(&dir, host.as_slice());
        let broker = settings.broker(&dir, host.as_deref());
        files.extend(broker_certificate(&authority, SERVER, &args.hosts)?);
        files.push(NewFile::secret(
            "broker.toml",
            "the broker's settings",
            broker,
        ));
        files.extend(settings.files());
        dir.create(&files)?;
        let path = word(&args.dir.join("broker.toml"));
        format!("Start the broker:\n  highwater start --config {path}")
    } else {
        let settings = Settings::generate(&dir, &args.nodes);
        let nodes = Node::initial(&settings, &args.nodes)?;
        for node in &nodes {
            files.extend(node.files(&authority, &args.hosts)?);
        }
        files.extend(settings.files());
        dir.create(&files)?;
        nodes.iter().try_for_each(|node| node.link(&dir))?;
        node::instructions(&args.dir, &nodes)
    };
    let mut out = terminal::stdout();
    writeln!(out, "wrote {}:", args.dir.display())?;
    for file in &files {
        writeln!(out, "  {:19} {}", file.name, file.purpose)?;
    }
    Ok(writeln!(
        out,
        "\nA broker's certificate expires in {DAYS_DEFAULT} days; `highwater secure cert` renews it.\n\n\
         {next_step}\n\n\
         Then, as admin, create a user and give it rights:\n  \
         export HIGHWATER_CLIENT_CONFIG={}\n  \
         highwater user set alice\n  \
         highwater acl allow alice create,write,read topic:orders\n  \
         highwater acl allow alice publish,subscribe 'mqtt:sensors/#'",
        shell_word(&dir.path("client.properties")),
    )?)
}

/// The files of a new key and its certificate.
fn broker_certificate(
    authority: &Authority,
    name: &str,
    hosts: &[String],
) -> Result<[NewFile; 2], Failure> {
    let mut subject = Subject::generate(name)?;
    subject.add_hosts(hosts);
    Ok(subject.files(authority.issue(&subject, DAYS_DEFAULT)?.pem))
}

fn add_node(args: &NodeArgs) -> Result<(), Failure> {
    let dir = Directory::new(&args.dir)?;
    let node = Node::next(&dir, &args.node)?;
    dir.create(&node.files(&Authority::load(&dir)?, &args.hosts)?)?;
    node.link(&dir)?;
    let instructions = node::instructions(&args.dir, &[node]);
    Ok(writeln!(terminal::stdout(), "{instructions}")?)
}

fn cert(args: &CertArgs) -> Result<(), Failure> {
    let dir = Directory::new(&args.dir)?;
    let authority = Authority::load(&dir)?;
    let mut subject = if args.renew {
        Subject::load(&dir, &args.name)?
    } else {
        Subject::generate(&args.name)?
    };
    if args.name == SERVER || !args.hosts.is_empty() {
        subject.add_hosts(&args.hosts);
    }
    let certificate = authority.issue(&subject, args.days)?;
    let files: [NewFile; 2] = subject.files(certificate.pem);
    let [path, key] = files
        .each_ref()
        .map(|file| word(&args.dir.join(&file.name)));
    if args.renew {
        dir.replace(&files[0])?;
    } else if dir.has(&files[0].name) {
        return Err(Failure::failed(format!(
            "{path} already exists. Add --renew to replace it."
        )));
    } else {
        dir.create(&files)?;
    }
    let done = if args.renew { "renewed" } else { "issued" };
    let holder = match subject.hosts() {
        [] => format!("the client CN={}", args.name),
        hosts => format!("the hosts {}", hosts.join(", ")),
    };
    let expiry = rfc3339(certificate.expiry_ms);
    let text = format!("{done} {path} with the key {key} for {holder}; it expires at {expiry}");
    Ok(writeln!(terminal::stdout(), "{text}")?)
}

fn word(path: &Path) -> String {
    shell_word(&path.to_string_lossy())
}

/// `LEN` random bytes in hexadecimal, which needs no escaping in any file format.
fn random_hex<const LEN: usize>() -> String {
    random_bytes::<LEN>()
        .map(|byte| format!("{byte:02x}"))
        .concat()
}

/// A host, or `*.DOMAIN` for all hosts directly below a domain.
fn host_pattern(text: &str) -> Result<String, &'static str> {
    match text.strip_prefix("*.") {
        Some(domain) => host(&format!("x.{domain}")).map(|name| name.replacen('x', "*", 1)),
        None => host(text),
    }
}

fn host(text: &str) -> Result<String, &'static str> {
    let text = text.trim_matches(['[', ']']).trim_end_matches('.');
    match ServerName::try_from(text) {
        Ok(ServerName::IpAddress(ip)) if std::net::IpAddr::from(ip).is_unspecified() => {
            Err("expected an address that clients connect to, not the listen address")
        }
        Ok(name) => Ok(name.to_str().to_ascii_lowercase()),
        Err(_) => Err("expected a DNS name or an IP address, without a port"),
    }
}

/// A name that is a file name and needs no escaping in a distinguished name. X.509 limits a common
/// name to 64 characters.
fn name(text: &str) -> Result<String, &'static str> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "-_.@".contains(letter);
    let starts_well = text.starts_with(|first: char| first.is_ascii_alphanumeric());
    if !starts_well || text.len() > 64 || !text.chars().all(is_allowed) {
        return Err("expected a letter or digit, then up to 63 letters, digits and -_.@");
    }
    if text.eq_ignore_ascii_case("ca") || text.ends_with("-key") {
        return Err("the CA's files and the key files have such names");
    }
    Ok(text.to_owned())
}
