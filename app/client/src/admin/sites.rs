//! A site as `highwater link status` and the HTTP API show it.

use highwater_protocol_admin::sites::SiteStatus;
use serde::Serialize;

/// One site. `docs/users/http.md` has its JSON. What is not known now is `None`.
#[derive(Serialize)]
pub struct SiteView<'a> {
    /// The user of its link.
    pub site: &'a str,
    /// Its cluster id.
    pub cluster_id: &'a str,
    /// The name that its link has there.
    pub link: &'a str,
    /// The IP address of its last report.
    pub address: &'a str,
    /// Its release.
    pub version: &'a str,
    /// `running`, `blocked` or `silent`.
    pub state: &'static str,
    /// The time of its last report, in ms since the Unix epoch.
    pub contact_ms: i64,
    /// How many milliseconds ago that was.
    pub contact_age_ms: u64,
    /// The offsets that it has not pushed yet.
    pub lag_records: Option<u64>,
    /// For how many milliseconds the oldest of them may have waited.
    pub lag_ms: Option<u64>,
    /// Whether its link has `--down`.
    pub takes_commands: bool,
    /// The commands that wait for it.
    pub commands: Option<u64>,
    /// If false, `commands` is a lower bound.
    pub is_commands_exact: bool,
}

impl<'a> SiteView<'a> {
    /// The view of `status`.
    #[must_use]
    pub fn of(status: &'a SiteStatus) -> Self {
        let (site, report) = (&status.site, &status.site.report);
        let lag_records = report
            .lag_records
            .filter(|_| !site.is_silent(status.now_ms));
        Self {
            site: &status.key.user,
            cluster_id: &report.cluster_id,
            link: &report.link_name,
            address: &site.address,
            version: &report.version,
            state: status.state(),
            contact_ms: site.contact_ms,
            contact_age_ms: site.age_ms(status.now_ms),
            lag_records,
            lag_ms: lag_records.map(|_| report.lag_ms),
            takes_commands: report.takes_commands,
            commands: status.commands.map(|it| it.count),
            is_commands_exact: status.commands.is_some_and(|it| it.is_exact),
        }
    }

    /// `commands` for a table: `-` without `--down`, `?` if it is unknown, and with `+` for a lower bound.
    #[must_use]
    pub fn commands_text(&self) -> String {
        match self.commands {
            Some(count) => format!("{count}{}", if self.is_commands_exact { "" } else { "+" }),
            None => if self.takes_commands { "?" } else { "-" }.to_owned(),
        }
    }
}
