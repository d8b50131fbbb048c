//! `highwater acl import`: translates a mosquitto ACL file, without widening anyone's access.

use std::collections::BTreeSet;
use std::io::Write;

use highwater_metadata::acl::{Permission, ResourceType};
use highwater_mosquitto::acl_file::{Untranslated, translate};

use super::report;
use crate::command::failure::Failure;
use crate::command::mosquitto::{self, BATCH_COUNT, ImportArgs};
use crate::command::terminal;

pub(super) const EXAMPLES: &str = "\
Examples:
  highwater acl import /etc/mosquitto/acl --dry-run     needs no broker
  highwater acl import /etc/mosquitto/acl

Reads user, topic and pattern lines, and adds to the existing ACLs. An allow that cannot be
translated is reported and skipped, and the exit code is then 1. If a deny cannot be translated, or
a line is malformed, nothing is imported.";

const DENY_NOTE: &str = "note: this deny also applies to Kafka clients, for every topic that may \
    hold such messages; `highwater map set` gives them a topic of their own";

const SETTINGS_NOTE: &str = "\
For the same behaviour as mosquitto, start every broker with these settings:
  mqtt.acl.mode=mosquitto
      accepts every subscription except a replay, and lets topic lines override pattern lines
  mqtt.drop.denied.publishes=true
      acknowledges and drops a denied MQTT 3 publish, and ignores a denied will, instead of closing
      the connection; the device cannot tell that its message is lost
  mqtt.allow.anonymous=true
      only if mosquitto.conf has allow_anonymous true and a password_file
  mqtt.trust.username=true
      only if it has neither a password_file nor user names from certificates";

pub(super) fn run(args: &ImportArgs) -> Result<(), Failure> {
    let (mut acls, mut skipped_count, mut has_fatal) = (BTreeSet::new(), 0, false);
    for (number, translated) in translate(&args.read()?) {
        match translated {
            Ok(acl) => {
                if acl.permission == Permission::Deny {
                    args.report(number, DENY_NOTE)?;
                }
                acls.insert(acl);
            }
            Err(Untranslated::Unused) => args.report(
                number,
                "note: ignored, as in mosquitto: rules apply to topic names, without $share/GROUP/",
            )?,
            Err(Untranslated::Skipped(why)) => {
                args.report(number, format_args!("skipped: {why}"))?;
                skipped_count += 1;
            }
            Err(Untranslated::Fatal(why)) => {
                args.report(number, format_args!("error: {why}"))?;
                has_fatal = true;
            }
        }
    }
    if has_fatal {
        return Err(Failure::failed(
            "nothing was imported, because the other lines could allow more than in mosquitto. \
             Correct the lines with errors.",
        ));
    }
    // No allow is created before every deny exists.
    let (denies, allows): (Vec<_>, Vec<_>) = acls
        .iter()
        .cloned()
        .partition(|it| it.permission == Permission::Deny);
    let mut client = (!args.dry_run)
        .then(|| args.bootstrap.connect())
        .transpose()?;
    for batch in denies.chunks(BATCH_COUNT).chain(allows.chunks(BATCH_COUNT)) {
        match &mut client {
            Some(client) => report("created", batch, client.create_acls(batch)?)?,
            None => report("would create", batch, batch.iter().map(|_| Ok(())))?,
        }
    }
    if let Some(client) = &mut client {
        let existing = client.acls(Some(ResourceType::MqttTopic))?;
        for acl in existing.iter().filter(|it| !acls.contains(it)) {
            writeln!(
                terminal::stderr(),
                "warning: not in the file, but in force until `highwater acl delete`: {acl}"
            )?;
        }
    }
    writeln!(terminal::stderr(), "{SETTINGS_NOTE}")?;
    mosquitto::conclude(skipped_count)
}
