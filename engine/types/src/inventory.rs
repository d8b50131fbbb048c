//! The kinds of state that clients can see, and what each way of copying a cluster does with them.
//!
//! The commands print from this inventory, and the guides' tables are generated from it. Whatever decides
//! by kind matches on [`StateKind`] without a wildcard, so a new kind does not compile until all have.

use std::fmt::{self, Write};

/// How many names an [`Omission`] shows.
const NAMES_SHOWN_MAX: usize = 5;

/// A kind of state that a cluster has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "`name` describes each")]
pub enum StateKind {
    Records,
    Transactions,
    Deletions,
    TopicSettings,
    GroupOffsets,
    GroupSettings,
    ShareGroups,
    RetainedMessages,
    Sessions,
    Users,
    Acls,
    Quotas,
    MappingRules,
    Bridges,
    Links,
    BrokerSettings,
}

/// A way to copy a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyMethod {
    /// A pull link from Kafka.
    Mirror,
    /// A pull link from Highwater.
    Standby,
    /// `highwater backup create`, and then `highwater restore`.
    Backup,
    /// `highwater import` of Kafka's directories.
    Import,
    /// `highwater export`.
    Export,
}

/// What a [`CopyMethod`] does with a [`StateKind`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// The copy has it, with this qualification if that is not empty.
    Copied(&'static str),
    /// The copy lacks it. If the original is known to have any, the command needs `--force`.
    Omitted,
    /// The original cannot have any.
    Absent,
}

/// State of the original that a copy lacks, or may lack.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Omission {
    /// Its kind.
    pub kind: StateKind,
    /// What it is, and what to do if the kind has no remedy of its own. It has no final period.
    pub detail: String,
}

impl StateKind {
    /// All kinds, in the order in which they are shown. The index of each is its code on the wire.
    pub const ALL: [Self; 16] = [
        Self::Records,
        Self::Transactions,
        Self::Deletions,
        Self::TopicSettings,
        Self::GroupOffsets,
        Self::GroupSettings,
        Self::ShareGroups,
        Self::RetainedMessages,
        Self::Sessions,
        Self::Users,
        Self::Acls,
        Self::Quotas,
        Self::MappingRules,
        Self::Bridges,
        Self::Links,
        Self::BrokerSettings,
    ];

    /// The plural noun in messages and tables.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Records => "records",
            Self::Transactions => "transactions",
            Self::Deletions => "deletions",
            Self::TopicSettings => "topic settings",
            Self::GroupOffsets => "group offsets",
            Self::GroupSettings => "group settings",
            Self::ShareGroups => "share groups",
            Self::RetainedMessages => "retained messages",
            Self::Sessions => "MQTT sessions",
            Self::Users => "users",
            Self::Acls => "ACLs",
            Self::Quotas => "quotas",
            Self::MappingRules => "mapping rules",
            Self::Bridges => "bridges",
            Self::Links => "links",
            Self::BrokerSettings => "broker settings",
        }
    }
}

impl CopyMethod {
    /// The heading of its column.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Mirror => "from Kafka",
            Self::Standby => "from Highwater",
            Self::Backup => "after a restore",
            Self::Import => "import",
            Self::Export => "export",
        }
    }

    /// What this method does with `kind`.
    #[must_use]
    pub fn coverage(self, kind: StateKind) -> Coverage {
        match self {
            Self::Mirror => of_pull_link(kind, Coverage::Absent, Coverage::Absent),
            Self::Standby => of_pull_link(kind, Coverage::Copied(""), Coverage::Omitted),
            Self::Backup => of_backup(kind),
            Self::Import => of_import(kind),
            Self::Export => of_export(kind),
        }
    }

    /// The kinds that this method never copies.
    pub fn omitted(self) -> impl Iterator<Item = StateKind> {
        let all = StateKind::ALL.into_iter();
        all.filter(move |kind| self.coverage(*kind) == Coverage::Omitted)
    }

    /// The names of [`CopyMethod::omitted`], with commas.
    #[must_use]
    pub fn omitted_names(self) -> String {
        Vec::from_iter(self.omitted().map(StateKind::name)).join(", ")
    }

    /// The Markdown table of the guides, with a column for each of `methods`.
    #[must_use]
    pub fn table(methods: &[Self]) -> String {
        let mut table = String::new();
        let mut row = |first: &str, cell: &dyn Fn(Self) -> String| {
            let cells = Vec::from_iter(methods.iter().map(|method| cell(*method)));
            let _ = writeln!(table, "| {first} | {} |", cells.join(" | "));
        };
        row("state", &|method| method.name().to_owned());
        row("---", &|_| "---".to_owned());
        for kind in StateKind::ALL {
            row(kind.name(), &|method| method.coverage(kind).to_string());
        }
        table
    }
}

/// `retained` and `own` are the answers for the kinds that only a Highwater has.
fn of_pull_link(kind: StateKind, retained: Coverage, own: Coverage) -> Coverage {
    use Coverage::{Copied, Omitted};
    use StateKind as Kind;
    match kind {
        Kind::Records => Copied("at the same offsets"),
        Kind::Transactions => Copied("the committed records, as plain ones"),
        Kind::Deletions => Copied("of records, keys and offsets, but not of topics"),
        Kind::TopicSettings => Copied("except for replication and storage"),
        Kind::GroupOffsets | Kind::GroupSettings => Copied("for `--groups`"),
        Kind::ShareGroups => Copied("the start offsets, for `--groups`"),
        Kind::RetainedMessages => retained,
        Kind::Sessions | Kind::MappingRules | Kind::Bridges | Kind::Links => own,
        Kind::Users | Kind::Acls | Kind::Quotas | Kind::BrokerSettings => Omitted,
    }
}

fn of_backup(kind: StateKind) -> Coverage {
    use Coverage::Copied;
    use StateKind as Kind;
    match kind {
        Kind::Records => Copied("at the same offsets"),
        Kind::Transactions => Copied("each in all its partitions or in none; no transactional ids"),
        Kind::Bridges => Copied("unless they are in the settings file"),
        Kind::Links => Copied("paused, and without passwords and private keys"),
        Kind::BrokerSettings => Copied("the dynamic ones, without credentials and keys"),
        Kind::Deletions
        | Kind::TopicSettings
        | Kind::GroupOffsets
        | Kind::GroupSettings
        | Kind::ShareGroups
        | Kind::RetainedMessages
        | Kind::Sessions
        | Kind::Users
        | Kind::Acls
        | Kind::Quotas
        | Kind::MappingRules => Copied(""),
    }
}

fn of_import(kind: StateKind) -> Coverage {
    use Coverage::{Absent, Copied, Omitted};
    use StateKind as Kind;
    match kind {
        Kind::Records => Copied("at the same offsets, except those in Kafka's tier"),
        Kind::Transactions => Copied("open ones are ended; no transactional ids"),
        Kind::Deletions | Kind::TopicSettings | Kind::GroupOffsets | Kind::GroupSettings => {
            Copied("")
        }
        Kind::ShareGroups => Copied("the start offsets"),
        Kind::Users | Kind::Acls | Kind::Quotas => Omitted,
        Kind::BrokerSettings => Copied("only the dynamic defaults for topics"),
        Kind::RetainedMessages
        | Kind::Sessions
        | Kind::MappingRules
        | Kind::Bridges
        | Kind::Links => Absent,
    }
}

fn of_export(kind: StateKind) -> Coverage {
    use Coverage::{Copied, Omitted};
    use StateKind as Kind;
    match kind {
        Kind::Records => Copied("at the same offsets, with the tiered ones"),
        Kind::Transactions => Copied("open ones are ended; no transactional ids"),
        Kind::Deletions | Kind::GroupSettings => Copied(""),
        Kind::TopicSettings => Copied("except for tiering"),
        Kind::GroupOffsets => Copied("without commit metadata"),
        Kind::ShareGroups => Copied("the start offsets"),
        Kind::BrokerSettings => Copied("only the dynamic defaults for topics"),
        Kind::RetainedMessages
        | Kind::Sessions
        | Kind::Users
        | Kind::Acls
        | Kind::Quotas
        | Kind::MappingRules
        | Kind::Bridges
        | Kind::Links => Omitted,
    }
}

impl Omission {
    /// An omission with this `detail`.
    pub fn new(kind: StateKind, detail: impl Into<String>) -> Self {
        let detail = detail.into();
        Self { kind, detail }
    }

    /// Shows the first of `names`, followed by `rest`. `None` without names.
    pub fn of_names<T: AsRef<str>>(
        kind: StateKind,
        names: impl IntoIterator<Item = T>,
        rest: &str,
    ) -> Option<Self> {
        let mut names = names.into_iter();
        let first = names.by_ref().take(NAMES_SHOWN_MAX);
        let first = Vec::from_iter(first.map(|name| crate::escaped(name.as_ref(), &[])));
        let detail = match names.count() {
            0 => format!("{}{rest}", first.join(", ")),
            more => format!("{} and {more} more{rest}", first.join(", ")),
        };
        (!first.is_empty()).then_some(Self { kind, detail })
    }
}

impl fmt::Display for Omission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind.name(), self.detail)
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Copied("") => f.write_str("yes"),
            Self::Copied(qualification) => write!(f, "yes: {qualification}"),
            Self::Omitted => f.write_str("no"),
            Self::Absent => f.write_str("Kafka has none"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_of_kinds_is_in_the_order_of_their_codes() {
        for (index, kind) in StateKind::ALL.into_iter().enumerate() {
            assert_eq!(kind as usize, index);
        }
        assert_eq!(StateKind::ALL.last(), Some(&StateKind::BrokerSettings));
    }

    #[test]
    fn the_guides_have_the_tables_of_the_inventory() {
        use CopyMethod::{Backup, Export, Import, Mirror, Standby};
        for (page, methods) in [
            ("users/links.md", &[Mirror, Standby][..]),
            ("operators/backup.md", &[Backup]),
            ("users/migration.md", &[Import, Export]),
        ] {
            let path = format!("{}/../../docs/{page}", env!("CARGO_MANIFEST_DIR"));
            let text = std::fs::read_to_string(path).expect("the guide exists");
            let table = format!("\n\n{}\n", CopyMethod::table(methods));
            assert!(text.contains(&table), "{page} must have:{table}");
        }
    }

    #[test]
    fn an_omission_shows_its_first_names_as_one_line() {
        let shown = |names: &[&str]| {
            Omission::of_names(StateKind::Users, names, " are missing").map(|it| it.to_string())
        };
        assert_eq!(shown(&[]), None);
        assert_eq!(
            shown(&["a\n", "b", "c", "d", "e", "f", "g"]).as_deref(),
            Some("users: a\\u000a, b, c, d, e and 2 more are missing")
        );
    }
}
