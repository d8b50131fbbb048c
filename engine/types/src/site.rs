//! A site: a Highwater with a push link to this cluster, as it has last reported itself (ADR 57).

use crate::LinkId;

/// The start of the MQTT client id of a site's commands. Only a link may use it.
const CLIENT_ID_PREFIX: &str = "$site/";

/// Identifies a site. One user cannot report for another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SiteKey {
    /// The user of its link, without `User:`.
    pub user: String,
    /// The id of its link, which a restore keeps.
    pub link: LinkId,
}

/// What a site says about its link. All of it is untrusted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteReport {
    /// The site's cluster id.
    pub cluster_id: String,
    /// The name of the link.
    pub link_name: String,
    /// The site's release.
    pub version: String,
    /// Whether the link brings commands down.
    pub takes_commands: bool,
    /// Whether a part of the link waits for an operator.
    pub is_blocked: bool,
    /// The offsets that are not pushed yet; `None` if a partition has not reported.
    pub lag_records: Option<u64>,
    /// For how many milliseconds the oldest of them may have waited.
    pub lag_ms: u64,
}

/// A site as the metadata stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Site {
    /// Its last report.
    pub report: SiteReport,
    /// The IP address from which that came.
    pub address: String,
    /// When it came, in ms since the Unix epoch.
    pub contact_ms: i64,
}

impl SiteKey {
    /// The client id of the MQTT session in which the commands for the link `link` wait.
    #[must_use]
    pub fn client_id(link: LinkId) -> String {
        format!("{CLIENT_ID_PREFIX}{:016x}", link.0)
    }

    /// Whether `client_id` is reserved for such a session.
    #[must_use]
    #[inline]
    pub fn is_client_id(client_id: &str) -> bool {
        client_id.starts_with(CLIENT_ID_PREFIX)
    }
}

impl Site {
    /// A site reports this often.
    pub const REPORT_INTERVAL_MS: u64 = 10_000;
    /// After this time without a report it is silent.
    pub const SILENCE_MS: u64 = 6 * Self::REPORT_INTERVAL_MS;

    /// For how many milliseconds it has not reported at the time `now_ms`.
    #[must_use]
    pub fn age_ms(&self, now_ms: i64) -> u64 {
        u64::try_from(now_ms.saturating_sub(self.contact_ms)).unwrap_or(0)
    }

    /// Whether it is silent at the time `now_ms`. Its report then says nothing about the present.
    #[must_use]
    pub fn is_silent(&self, now_ms: i64) -> bool {
        self.age_ms(now_ms) >= Self::SILENCE_MS
    }
}

impl SiteReport {
    /// The limit on each text.
    const TEXT_BYTES_MAX: usize = 64;

    /// Whether its texts are short, and safe to show.
    #[must_use]
    pub fn is_valid(&self) -> bool {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-+".contains(&byte);
        [&self.cluster_id, &self.link_name, &self.version]
            .iter()
            .all(|text| {
                (1..=Self::TEXT_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_plain)
            })
    }
}
