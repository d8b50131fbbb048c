//! Reads a password file of mosquitto. Source: mosquitto_passwd(1).

use std::collections::BTreeMap;

use highwater_metadata::USER_NAME_BYTES_MAX;
use highwater_metadata::acl::Identity;
use highwater_sasl::ImportedHash;

/// The number, the user name and the hash of each line. No error quotes a line, which may hold a
/// password.
pub fn parse(text: &str) -> impl Iterator<Item = (usize, &str, Result<ImportedHash, String>)> {
    let entries = move || {
        lines(text).map(|(number, line)| {
            let (name, hash) = line.split_once(':').unwrap_or_default();
            (number, name.trim_ascii(), hash.trim_ascii())
        })
    };
    // As in mosquitto, the last line of a user counts.
    let last: BTreeMap<_, _> = entries().map(|(number, name, _)| (name, number)).collect();
    let current =
        entries().filter(move |(number, name, _)| name.is_empty() || last[name] == *number);
    current.map(|(number, name, hash)| {
        let checked = match name {
            "" => Err("expected USER:HASH".to_owned()),
            _ => check_user(name),
        };
        let parse = |()| ImportedHash::parse_mosquitto(hash).map_err(|error| error.to_string());
        (number, name, checked.and_then(parse))
    })
}

/// The trimmed lines that are neither empty nor comments, with their numbers from 1.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines().map(str::trim_ascii));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Rejects the names that are ordinary users only in mosquitto.
pub(crate) fn check_user(name: &str) -> Result<(), String> {
    match name {
        "*" => Err("the user name * stands for everyone here; rename the user".to_owned()),
        Identity::ANONYMOUS => Err(format!(
            "the user name {name} stands for all clients without a login here; rename the user"
        )),
        _ if (1..=USER_NAME_BYTES_MAX).contains(&name.len()) => Ok(()),
        _ => Err(format!("a user name has 1 to {USER_NAME_BYTES_MAX} bytes")),
    }
}
