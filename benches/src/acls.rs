//! Creates many ACLs, among which the authorizer must find the one that allows the load.

use std::time::Instant;

use highwater_client::kafka::ClientError;
use kafka_protocol::messages::CreateAclsRequest;
use kafka_protocol::messages::create_acls_request::AclCreation;

use crate::client::{connect, resolve};
use crate::{LoadError, Report, Target};

const ACLS_PER_REQUEST: usize = 1_000;

/// The principal of the load generator, which does not log in.
const OWN: &str = "User:ANONYMOUS";

const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const PREFIXED: i8 = 4;
const ALL: i8 = 2;
const DENY: i8 = 2;
const ALLOW: i8 = 3;

#[derive(clap::Args, Debug)]
pub struct AclArguments {
    #[command(flatten)]
    target: Target,
    /// Number of ACLs
    #[arg(long, default_value_t = 1)]
    count: usize,
}

/// Creates `count` ACLs, of which the last allows the load generator to use `topic`.
///
/// The others are, in equal shares: other users' rights on `topic`, other users' rights on
/// prefixes, the generator's rights on other topics, and prefixes that the generator is denied.
/// All names start with `topic`, so that an index by prefix cannot discard them early.
pub fn run(load: &AclArguments) -> Result<Report, LoadError> {
    let Target { bootstrap, topic } = &load.target;
    let start = Instant::now();
    let unrelated = (1..load.count).map(|number| {
        let (user, name) = (format!("User:user-{number}"), format!("{topic}-{number}"));
        match number % 4 {
            0 => acl(&user, ALLOW, LITERAL, topic),
            1 => acl(&user, ALLOW, PREFIXED, &name),
            2 => acl(OWN, ALLOW, LITERAL, &name),
            _ => acl(OWN, DENY, PREFIXED, &name),
        }
    });
    let acls: Vec<_> = unrelated.chain([acl(OWN, ALLOW, LITERAL, topic)]).collect();
    let mut client = connect(resolve(bootstrap)?)?;
    for some in acls.chunks(ACLS_PER_REQUEST) {
        let request = CreateAclsRequest::default().with_creations(some.to_vec());
        for result in client.call_in_version(&request, 3)?.results {
            ClientError::check("create ACLs", result.error_code, None)?;
        }
    }
    let mut report = Report::new("create-acls");
    report.number("seconds", start.elapsed().as_secs_f64(), "s");
    Ok(report)
}

fn acl(principal: &str, permission: i8, pattern: i8, name: &str) -> AclCreation {
    AclCreation::default()
        .with_resource_type(TOPIC)
        .with_resource_pattern_type(pattern)
        .with_resource_name(name.to_owned().into())
        .with_principal(principal.to_owned().into())
        .with_host("*".into())
        .with_operation(ALL)
        .with_permission_type(permission)
}
