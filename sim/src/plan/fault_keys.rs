//! The keys in a scenario file of those fields of a fault that do not map to one key each.

use std::time::Duration;

use highwater_sim_runtime::{CrashPoint, Tear};
use serde::{Deserialize, Serialize};

use super::bad_disks::Corruption;
use super::{
    DiskChange, FileCorruption, MessageFault, MessageKind, MessageRule, Target, all_requests, kind,
};
use crate::keys::{Keys, number, unknown};

/// The default for which unsynced data survives a power loss.
const TEAR: Tear = Tear {
    unit: 7,
    keep_percent: 50,
};

/// The disk operations after which a power loss can be triggered.
const DISK_STEPS: [&str; 8] = [
    "append", "create", "remove", "rename", "rewrite", "sync", "sync_dir", "truncate",
];

#[derive(Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct TearKeys {
    keep: Option<u32>,
    tear: Option<u64>,
}

impl Keys for TearKeys {
    type Value = Tear;

    fn of(tear: &Tear) -> Self {
        let (keep, tear) = (Some(tear.keep_percent), Some(tear.unit));
        Self { keep, tear }
    }

    fn into_value(self) -> Result<Tear, String> {
        Ok(Tear {
            unit: self.tear.unwrap_or(TEAR.unit).max(1),
            keep_percent: self.keep.unwrap_or(TEAR.keep_percent).min(100),
        })
    }
}

/// A crash that is a kill, or else a power loss.
#[derive(Serialize, Deserialize)]
pub(crate) struct CrashKeys {
    power_loss: Option<bool>,
    tear: TearKeys,
}

impl Keys for CrashKeys {
    type Value = Option<Tear>;

    fn of(tear: &Option<Tear>) -> Self {
        Self {
            power_loss: tear.map(|_| true),
            tear: tear.as_ref().map(TearKeys::of).unwrap_or_default(),
        }
    }

    fn into_value(self) -> Result<Option<Tear>, String> {
        match self.power_loss {
            Some(true) => self.tear.into_value().map(Some),
            _ if self.tear == TearKeys::default() => Ok(None),
            _ => Err("keep and tear need power_loss = true".to_owned()),
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CrashPointKeys {
    step: String,
    #[serde(default)]
    file: String,
}

impl Keys for CrashPointKeys {
    type Value = CrashPoint;

    fn of(point: &CrashPoint) -> Self {
        let (step, file) = (point.op.clone(), point.file.clone());
        Self { step, file }
    }

    fn into_value(self) -> Result<CrashPoint, String> {
        let Self { step: op, file } = self;
        if !DISK_STEPS.contains(&op.as_str()) {
            return Err(unknown("step", &op, &DISK_STEPS));
        }
        Ok(CrashPoint { op, file })
    }
}

/// An offset of the wall clock, in milliseconds.
#[derive(Serialize, Deserialize)]
pub(crate) struct ClockKeys {
    ahead: Option<Duration>,
    back: Option<Duration>,
}

impl Keys for ClockKeys {
    type Value = i64;

    fn of(by_ms: &i64) -> Self {
        let by = Duration::from_millis(by_ms.unsigned_abs());
        let (ahead, back) = ((*by_ms >= 0).then_some(by), (*by_ms < 0).then_some(by));
        Self { ahead, back }
    }

    fn into_value(self) -> Result<i64, String> {
        let ms = |time: Option<Duration>| time.unwrap_or_default().as_millis() as i64;
        Ok(ms(self.ahead) - ms(self.back))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CorruptionKeys {
    #[serde(rename = "do")]
    name: String,
    other_partition: Option<bool>,
}

impl Keys for CorruptionKeys {
    type Value = Corruption;

    fn of(how: &Corruption) -> Self {
        let name = match how {
            Corruption::Bit => "bit-rot",
            Corruption::Misplaced | Corruption::OtherPartition => "misdirect-write",
            Corruption::Unreadable => "unreadable-segment",
            Corruption::Stale => "stale-read",
        };
        Self {
            name: name.to_owned(),
            other_partition: (*how == Corruption::OtherPartition).then_some(true),
        }
    }

    fn into_value(self) -> Result<Corruption, String> {
        match (self.name.as_str(), self.other_partition) {
            ("misdirect-write", Some(true)) => Ok(Corruption::OtherPartition),
            ("misdirect-write", _) => Ok(Corruption::Misplaced),
            ("bit-rot", None) => Ok(Corruption::Bit),
            ("unreadable-segment", None) => Ok(Corruption::Unreadable),
            ("stale-read", None) => Ok(Corruption::Stale),
            _ => Err("only misdirect-write can have other_partition".to_owned()),
        }
    }
}

/// Defines the keys of a [`DiskChange`]: `file`, or `$age` for an old copy, or neither for
/// `$default`.
macro_rules! disk_change_keys {
    ($keys:ident, $age:ident, $default:expr) => {
        #[derive(Serialize, Deserialize)]
        pub(crate) struct $keys {
            $age: Option<Duration>,
            file: Option<FileCorruption>,
        }

        impl Keys for $keys {
            type Value = DiskChange;

            fn of(change: &DiskChange) -> Self {
                let ($age, file) = match change {
                    DiskChange::Intact | DiskChange::Tails => (None, None),
                    DiskChange::File(file) => (None, Some(file.clone())),
                    DiskChange::OldCopy(age) => (Some(*age), None),
                };
                Self { $age, file }
            }

            fn into_value(self) -> Result<DiskChange, String> {
                let key = stringify!($age);
                match (self.$age, self.file) {
                    (Some(_), Some(_)) => Err(format!("a step cannot have both {key} and file")),
                    (Some(age), None) => Ok(DiskChange::OldCopy(age)),
                    (None, file) => Ok(file.map_or($default, DiskChange::File)),
                }
            }
        }
    };
}

disk_change_keys!(ColdStartKeys, age, DiskChange::Intact);
disk_change_keys!(BlackoutKeys, snapshot, DiskChange::Tails);

#[derive(Serialize, Deserialize)]
pub(crate) struct MessageKeys {
    #[serde(rename = "match")]
    selected: MatchKeys,
    delay: Option<Duration>,
    lost: Option<bool>,
    duplicate: Option<bool>,
}

/// `kind` selects a peer message, and `api` a client request or its response.
#[derive(Serialize, Deserialize)]
struct MatchKeys {
    kind: Option<String>,
    api: Option<String>,
    response: Option<bool>,
    from: Option<Target>,
    #[serde(default)]
    after: u32,
    #[serde(default = "number::<1, _>")]
    count: u32,
}

impl Keys for MessageKeys {
    type Value = MessageRule;

    fn of(rule: &MessageRule) -> Self {
        let (name, is_peer) = (rule.kind.name(), matches!(rule.kind, MessageKind::Peer(_)));
        Self {
            selected: MatchKeys {
                kind: is_peer.then(|| name.to_owned()),
                api: (!is_peer).then(|| name.to_owned()),
                response: matches!(rule.kind, MessageKind::Response(_)).then_some(true),
                from: rule.from,
                after: rule.after,
                count: rule.count,
            },
            delay: match rule.fault {
                MessageFault::Delay(by) => Some(by),
                _ => None,
            },
            lost: (rule.fault == MessageFault::Drop).then_some(true),
            duplicate: (rule.fault == MessageFault::Duplicate).then_some(true),
        }
    }

    fn into_value(self) -> Result<MessageRule, String> {
        let kind = self.selected.message_kind()?;
        let fault = match (self.delay, self.lost, self.duplicate) {
            (Some(by), None, None) => MessageFault::Delay(by),
            (None, Some(true), None) => MessageFault::Drop,
            (None, None, Some(true)) => MessageFault::Duplicate,
            _ => return Err("a message fault needs exactly one of delay, lost, duplicate".into()),
        };
        if fault == MessageFault::Duplicate && matches!(kind, MessageKind::Response(_)) {
            return Err("a response to a client cannot be duplicated".to_owned());
        }
        Ok(MessageRule {
            kind,
            from: self.selected.from,
            after: self.selected.after,
            count: self.selected.count,
            fault,
        })
    }
}

impl MatchKeys {
    fn message_kind(&self) -> Result<MessageKind, String> {
        let api_key = |api: &str| {
            let (names, keys): (Vec<_>, Vec<_>) = all_requests().unzip();
            let nth = names.iter().position(|name| *name == api);
            nth.map(|nth| keys[nth])
                .ok_or_else(|| unknown("api", api, &names))
        };
        match (&self.kind, &self.api, self.response.unwrap_or(false)) {
            (Some(name), None, false) => kind(name).map(MessageKind::Peer).ok_or_else(|| {
                unknown(
                    "kind",
                    name,
                    &Vec::from_iter(crate::plan::peer_kind::names()),
                )
            }),
            (None, Some(api), false) => api_key(api).map(MessageKind::Request),
            (None, Some(api), true) => api_key(api).map(MessageKind::Response),
            _ => Err("a match needs either kind, or api and optionally response = true".to_owned()),
        }
    }
}
