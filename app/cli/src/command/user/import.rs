//! `highwater user import`: creates the users of a mosquitto password file.

use std::io::Write;

use highwater_client::kafka::Client;
use highwater_metadata::acl::{CLUSTER_NAME, Operation, ResourceType};
use highwater_mosquitto::password_file::parse;
use highwater_protocol_admin::AccessQuery;

use crate::command::failure::Failure;
use crate::command::mosquitto::{self, BATCH_COUNT, ImportArgs};
use crate::command::terminal;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater user import /etc/mosquitto/passwd --dry-run
  highwater user import /etc/mosquitto/passwd

Reads $6$ and $7$ hashes. The users keep their passwords for MQTT and PLAIN; SCRAM needs
`highwater user set`. Existing users are not changed. Lines that cannot be imported are reported
and skipped, and the exit code is then 1.";

const NEXT_STEPS: &str = "\
If mosquitto.conf has allow_anonymous true, start every broker with mqtt.allow.anonymous=true.
If it has an acl_file, run `highwater acl import`. Without one, mosquitto allows every topic:
  highwater acl allow '*' all 'mqtt:#' 'mqtt:$SYS/#'";

pub(super) fn run(args: &ImportArgs) -> Result<(), Failure> {
    let text = args.read()?;
    let mut client = args.bootstrap.connect()?;
    let existing = client.users()?;
    // No user has the empty name, so it has only the rights of everyone.
    let is_open = is_administrator(&mut client, "")?;
    let (mut users, mut skipped_count) = (Vec::new(), 0);
    for (number, name, hash) in parse(&text) {
        let why = match hash {
            _ if existing.contains_key(name) => {
                args.report(
                    number,
                    format_args!("note: user {name:?} exists, so its password is not imported"),
                )?;
                continue;
            }
            Err(why) => why,
            Ok(_) if !is_open && is_administrator(&mut client, name)? => format!(
                "the name {name:?} may administer this cluster; rename the user, or create it with \
                 `highwater user set`"
            ),
            Ok(hash) => {
                users.push((name, hash));
                continue;
            }
        };
        args.report(number, format_args!("skipped: {why}"))?;
        skipped_count += 1;
    }
    for batch in users.chunks(BATCH_COUNT) {
        let done = if args.dry_run {
            "would create"
        } else {
            client.import_users(batch)?;
            "created"
        };
        for (name, _) in batch {
            writeln!(terminal::stdout(), "{done} user {name:?}")?;
        }
    }
    writeln!(terminal::stderr(), "{NEXT_STEPS}")?;
    mosquitto::conclude(skipped_count)
}

/// An administrator who logs in with a certificate or a token is not among the existing users.
fn is_administrator(client: &mut Client, user: &str) -> Result<bool, Failure> {
    let query = AccessQuery {
        user: user.to_owned(),
        host: None,
        client_id: String::new(),
        resource_type: ResourceType::Cluster as u8,
        name: CLUSTER_NAME.to_owned(),
        operation: Operation::Alter as u8,
    };
    Ok(client.authorize(query)?.0)
}
