//! Validates the definition of a link, and the change of one.

use std::net::IpAddr;

use highwater_sasl::Mechanism;
use highwater_types::{
    ClusterLevel, Link, LinkDefinition, LinkDirection, LinkId, LinkLogin, LinkOAuth, LinkSasl,
    NamePatterns,
};

use crate::bridges::{is_valid_name, parse_address};
use crate::mapping::filter;
use crate::sites::SITES_MAX;
use crate::state::check_topic_name;

/// Every link has its own connections and buffers on each broker.
pub(crate) const LINKS_MAX: usize = 100;
/// The limit on each list of addresses or patterns.
const LIST_BYTES_MAX: usize = 64 << 10;
/// The limit on all certificates and credentials together. A system's CA bundle has about 250 KB.
const LOGIN_BYTES_MAX: usize = 512 << 10;
const DOWN_FILTERS_MAX: usize = 100;
const OPTION: &str = "--client-config";
/// The attribute of zstd, the last codec.
const CODEC_MAX: u8 = 4;

/// A change of a link that the operator must correct. No message repeats a credential.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LinkError {
    /// An option is invalid.
    #[error("{option} is invalid: {rule}")]
    Invalid {
        /// The option, as on the command line.
        option: &'static str,
        /// What it must be.
        rule: &'static str,
    },
    /// The name is in use.
    #[error("the link {0:?} exists: choose another name, or change that link with --replace")]
    Exists(String),
    /// No link has the name.
    #[error("there is no link {0:?}; `highwater link status` lists the links")]
    Unknown(String),
    /// The cluster has the maximum number of links.
    #[error("the cluster has {LINKS_MAX} links, which is the maximum: remove one first")]
    TooMany,
    /// The cluster knows the maximum number of sites.
    #[error("the cluster has {SITES_MAX} sites, which is the maximum: use `highwater link forget`")]
    TooManySites,
    /// The stored progress would be wrong after the change.
    #[error("{0} of a link cannot be changed: remove the link, and add a new one")]
    Immutable(&'static str),
    /// The addresses lead to this cluster.
    #[error(
        "the other cluster has the id of this one, so the link would form a loop. Check the address. \
         A copy of a data directory keeps the cluster id, and cannot be linked to its original"
    )]
    OwnCluster,
    /// The addresses of a pull link lead to another cluster than before.
    #[error(
        "the link mirrors the cluster {expected}, but its address now leads to the cluster {found}. \
         Correct the address with `highwater link add --replace`, or remove the link"
    )]
    OtherCluster {
        /// The stored cluster id.
        expected: String,
        /// The id that the brokers report.
        found: String,
    },
    /// The link or its topics were changed while a command was being prepared.
    #[error("the link or its topics have changed meanwhile: repeat the command")]
    Changed,
}

/// Checks everything about `definition` that needs neither the metadata nor the network.
///
/// # Errors
/// [`LinkError::Invalid`].
pub fn check_definition(definition: &LinkDefinition) -> Result<(), LinkError> {
    let rule = "it has 1 to 64 of a-z, A-Z, 0-9, '.', '_' and '-'";
    require(is_valid_name(&definition.name), "the name", rule)?;
    let addresses = &definition.bootstrap;
    let is_address = |address: &String| parse_address(address, None).is_some();
    require(
        !addresses.is_empty() && addresses.iter().all(is_address) && fits(addresses),
        "the address",
        "write HOST:PORT, or several of them with commas",
    )?;
    check_topics(&definition.topics)?;
    require(
        definition.bytes_per_s_max != Some(0),
        "--rate",
        "it must be at least 1",
    )?;
    match &definition.direction {
        LinkDirection::Push {
            prefix,
            codec,
            down,
            ..
        } => {
            let is_filter = |text: &String| filter::is_valid(text) && !filter::is_reserved(text);
            require(
                down.iter().all(is_filter) && down.len() <= DOWN_FILTERS_MAX && fits(down),
                "--down",
                "list up to 100 MQTT topic filters with commas. + must be a whole level, # the whole \
                 last level, and $SYS, $share and $replay cannot come down",
            )?;
            require(
                check_topic_name(&format!("{prefix}t")).is_ok() && !prefix.starts_with("__"),
                "--prefix",
                "it consists of a-z, A-Z, 0-9, '.', '_' and '-', and does not start with __",
            )?;
            require(*codec <= CODEC_MAX, "--compression", "the codec is unknown")?;
        }
        LinkDirection::Pull { groups, .. } => {
            require(fits(&groups.0), "--groups", "the list may have 64 KiB")?;
        }
    }
    check_login(&definition.login)
}

/// Checks that the brokers of a cluster at `level` can decode `definition`.
///
/// # Errors
/// [`LinkError::Invalid`].
pub fn check_level(definition: &LinkDefinition, level: ClusterLevel) -> Result<(), LinkError> {
    let rule = "it needs cluster level 3; see `highwater cluster upgrade status`";
    let LinkLogin { tls, sasl } = &definition.login;
    let is_known = level >= ClusterLevel::OTHER_SYSTEMS;
    let has_oauth = sasl.as_ref().is_some_and(|sasl| sasl.oauth.is_some());
    require(!has_oauth || is_known, "sasl.mechanism=OAUTHBEARER", rule)?;
    let requires_tls_1_3 = tls.as_ref().is_some_and(|tls| tls.requires_tls_1_3);
    require(
        !requires_tls_1_3 || is_known,
        "ssl.enabled.protocols without TLSv1.2",
        rule,
    )?;
    let has_down = !definition.down().is_empty();
    require(!has_down || level >= ClusterLevel::SITES, "--down", rule)?;
    let keeps_oldest = !definition.drops_oldest();
    require(
        keeps_oldest || level >= ClusterLevel::KNOWN_READERS,
        "--drop-oldest",
        rule,
    )
}

/// The link that `definition` creates with `new_id`, or that replaces `old`. `found` is the id of the
/// cluster at its address, if that was reachable.
pub(crate) fn changed_link(
    old: Option<&Link>,
    new_id: LinkId,
    definition: &LinkDefinition,
    found: Option<&str>,
) -> Result<Link, LinkError> {
    let mut remote_cluster_id = found.map(str::to_owned);
    match old.map(|old| (&old.definition.direction, &definition.direction)) {
        None => {}
        // The destination may be rebuilt or exchanged; the link continues at its position.
        Some((LinkDirection::Push { prefix: old, .. }, LinkDirection::Push { prefix, .. }))
            if old == prefix => {}
        Some((LinkDirection::Push { .. }, LinkDirection::Push { .. })) => {
            return Err(LinkError::Immutable("the prefix"));
        }
        Some((LinkDirection::Pull { .. }, LinkDirection::Pull { .. })) => {
            if let Some(expected) = old.and_then(|old| old.remote_cluster_id.clone()) {
                if let Some(found) = remote_cluster_id.take_if(|found| *found != expected) {
                    return Err(LinkError::OtherCluster { expected, found });
                }
                remote_cluster_id = Some(expected);
            }
        }
        Some(_) => return Err(LinkError::Immutable("the direction")),
    }
    Ok(Link {
        id: old.map_or(new_id, |old| old.id),
        definition: definition.clone(),
        remote_cluster_id,
    })
}

fn check_topics(topics: &NamePatterns) -> Result<(), LinkError> {
    let is_pattern = |pattern: &String| {
        let pattern = pattern.strip_prefix('!').unwrap_or(pattern);
        check_topic_name(&pattern.replace('*', "t")).is_ok()
    };
    require(
        topics.including().next().is_some() && topics.0.iter().all(is_pattern) && fits(&topics.0),
        "--topics",
        "list Kafka topics with commas. * stands for any text, and ! before a name excludes it. \
         MQTT messages are in the topic mqtt.messages",
    )?;
    require(
        !topics.including().any(|pattern| pattern.starts_with("__")),
        "--topics",
        "internal topics, whose names start with __, cannot be linked",
    )
}

fn check_login(login: &LinkLogin) -> Result<(), LinkError> {
    login.sasl.iter().try_for_each(check_sasl)?;
    if let Some(tls) = &login.tls {
        require(
            tls.certificate.is_some() == tls.key.is_some(),
            OPTION,
            "a client certificate and its private key must be given together",
        )?;
        require(
            tls.verifies_host_name || tls.ca.is_some(),
            OPTION,
            "without host name verification it needs a truststore, because anyone can get a \
             certificate from the system's CAs",
        )?;
    }
    let rule = "its certificates and credentials may have 512 KiB together";
    require(login_len(login) <= LOGIN_BYTES_MAX, OPTION, rule)
}

fn check_sasl(sasl: &LinkSasl) -> Result<(), LinkError> {
    let rule = "sasl.mechanism must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER";
    require(
        Mechanism::from_name(&sasl.mechanism).is_some(),
        OPTION,
        rule,
    )?;
    let is_text = |text: &str| !text.is_empty() && !text.contains('\0');
    let has_credentials = is_text(&sasl.user) && is_text(sasl.password.expose());
    let Some(oauth) = &sasl.oauth else {
        return require(
            has_credentials,
            OPTION,
            "SASL needs a user name and a password",
        );
    };
    require(
        has_credentials || oauth.file().is_some(),
        OPTION,
        "a token endpoint needs a client id and a client secret",
    )?;
    require(
        is_token_source(oauth),
        OPTION,
        "sasl.oauthbearer.token.endpoint.url must be https://HOST/PATH or file:///PATH, without a \
         user name; http: is only for loopback",
    )?;
    // Source: RFC 7628, 3.1.
    let is_extension = |(name, value): &(String, String)| {
        let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphabetic());
        is_name && name != "auth" && value.bytes().all(|byte| (b' '..=b'~').contains(&byte))
    };
    let rule = "the name of an OAuth extension has only letters, and its value printable ASCII";
    require(oauth.extensions.iter().all(is_extension), OPTION, rule)
}

/// Whether the URL is valid, and the client secret is encrypted on the network.
fn is_token_source(oauth: &LinkOAuth) -> bool {
    if let Some(path) = oauth.file() {
        return path.starts_with('/');
    }
    let (scheme, rest) = oauth.url.split_once("://").unwrap_or_default();
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    let host = match authority.strip_prefix('[') {
        Some(inner) => inner.split(']').next(),
        None => authority.split(':').next(),
    };
    let is_loopback =
        |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let is_private = scheme == "https" || scheme == "http" && host.is_some_and(is_loopback);
    let is_printable = oauth.url.bytes().all(|byte| byte.is_ascii_graphic());
    is_private && is_printable && !authority.is_empty() && !authority.contains('@')
}

fn login_len(login: &LinkLogin) -> usize {
    let tls = login.tls.iter().flat_map(|tls| {
        let key = tls.key.as_ref().map(|key| key.expose());
        [tls.ca.as_ref(), tls.certificate.as_ref(), key]
            .into_iter()
            .flatten()
    });
    let sasl = login.sasl.iter();
    let sasl = sasl.flat_map(|sasl| [&sasl.user, sasl.password.expose()]);
    let oauth = login.sasl.iter().flat_map(|sasl| &sasl.oauth);
    let oauth = oauth.flat_map(|oauth| {
        let extensions = oauth
            .extensions
            .iter()
            .flat_map(|(name, value)| [name, value]);
        extensions
            .chain([&oauth.url, &oauth.scope])
            .chain(&oauth.ca)
    });
    tls.chain(sasl).chain(oauth).map(String::len).sum()
}

fn fits(list: &[String]) -> bool {
    list.iter().map(|entry| entry.len() + 1).sum::<usize>() <= LIST_BYTES_MAX
}

fn require(holds: bool, option: &'static str, rule: &'static str) -> Result<(), LinkError> {
    holds
        .then_some(())
        .ok_or(LinkError::Invalid { option, rule })
}
