//! The encodings of links and their progress.

use std::collections::BTreeMap;

use highwater_types::{
    BatchDigest, EarlierPlacement, LeaderEpoch, Link, LinkDefinition, LinkDirection, LinkId,
    LinkLogin, LinkOAuth, LinkProgress, LinkSasl, LinkTls, LossTally, MissedOffsets, MqttLosses,
    NamePatterns, Offset, Omission, PlacementRules, ProducerBatches, ProducerIdAndEpoch,
    PullProgress, PullStop, PushProgress, ReaderLosses, RoutingEpoch, Secret, Site, SiteKey,
    SiteReport, SourceEpoch, StateKind, StoredProgress,
};

use crate::{BadReason, Field, Input, Output, converted, fields, tagged};

converted!(LinkId, u64, |id| id.0, |id| Some(Self(*id)));
converted!(
    NamePatterns,
    Vec<String>,
    |patterns| patterns.0.clone(),
    |patterns| Some(Self(patterns.clone()))
);
converted!(Secret, String, |secret| secret.expose().clone(), |text| {
    Some(Self::new(text.clone()))
});

fields!(ReaderLosses {
    mqtt: MqttLosses,
    acknowledged: MissedOffsets,
});

fields!(MqttLosses {
    deleted: LossTally,
    ended: LossTally,
});

fields!(LossTally {
    count: u64,
    readers: Vec<String>,
});

fields!(Link {
    id: LinkId,
    definition: LinkDefinition,
    remote_cluster_id: Option<String>,
});

fields!(LinkDefinition {
    name: String,
    bootstrap: Vec<String>,
    topics: NamePatterns,
    direction: LinkDirection,
    bytes_per_s_max: Option<u64>,
    login: LinkLogin,
});

/// Cluster level 3 adds the tag 3, for a push link that drops its oldest records, and the tags 5 and 7: 1 and
/// 3 with the filters of `--down`.
impl Field for LinkDirection {
    const LEN_MIN: usize = 1;

    fn put(&self, out: &mut Output) {
        match self {
            Self::Push {
                prefix,
                codec,
                drops_oldest,
                down,
            } => {
                (1 | u8::from(*drops_oldest) << 1 | u8::from(!down.is_empty()) << 2).put(out);
                prefix.put(out);
                codec.put(out);
                if !down.is_empty() {
                    down.put(out);
                }
            }
            Self::Pull {
                groups,
                follows_settings,
                follows_deletions,
            } => {
                2_u8.put(out);
                groups.put(out);
                (*follows_settings, *follows_deletions).put(out);
            }
        }
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        match u8::take(input)? {
            tag @ (1 | 3 | 5 | 7) => {
                let (prefix, codec) = Field::take(input)?;
                let down: Vec<String> = match tag & 4 {
                    0 => Vec::new(),
                    _ => Field::take(input)?,
                };
                let is_canonical = down.is_empty() == (tag & 4 == 0);
                let push = Self::Push {
                    prefix,
                    codec,
                    drops_oldest: tag & 2 != 0,
                    down,
                };
                is_canonical.then_some(push).ok_or(BadReason::Tag(tag))
            }
            2 => Ok(Self::Pull {
                groups: Field::take(input)?,
                follows_settings: Field::take(input)?,
                follows_deletions: Field::take(input)?,
            }),
            tag => Err(BadReason::Tag(tag)),
        }
    }
}

fields!(LinkLogin {
    tls: Option<LinkTls>,
    sasl: Option<LinkSasl>,
});

/// Cluster level 3 adds the second bit of the flags.
impl Field for LinkTls {
    const LEN_MIN: usize = 4;

    fn put(&self, out: &mut Output) {
        self.ca.put(out);
        self.certificate.put(out);
        self.key.put(out);
        (u8::from(self.verifies_host_name) | u8::from(self.requires_tls_1_3) << 1).put(out);
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        let (ca, certificate) = Field::take(input)?;
        let key = Field::take(input)?;
        match u8::take(input)? {
            flags @ 0..4 => Ok(Self {
                ca,
                certificate,
                key,
                verifies_host_name: flags & 1 != 0,
                requires_tls_1_3: flags & 2 != 0,
            }),
            flags => Err(BadReason::Tag(flags)),
        }
    }
}

/// Cluster level 3 adds the mechanism OAUTHBEARER, which more fields follow.
impl Field for LinkSasl {
    const LEN_MIN: usize = 3 * String::LEN_MIN;

    fn put(&self, out: &mut Output) {
        self.mechanism.put(out);
        self.user.put(out);
        self.password.put(out);
        assert_eq!(self.oauth.is_some(), self.mechanism == Self::OAUTH);
        self.oauth.iter().for_each(|oauth| oauth.put(out));
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        let mechanism = String::take(input)?;
        Ok(Self {
            user: Field::take(input)?,
            password: Field::take(input)?,
            oauth: (mechanism == Self::OAUTH)
                .then(|| Field::take(input))
                .transpose()?,
            mechanism,
        })
    }
}

fields!(LinkOAuth {
    url: String,
    scope: String,
    ca: Option<String>,
    extensions: Vec<(String, String)>,
});

fields!(StoredProgress {
    leader_epoch: LeaderEpoch,
    sequence: u64,
    progress: LinkProgress,
});

/// Cluster level 3 adds the tags 3 and 4, for the progress of a pull and a push link with two more fields.
impl Field for LinkProgress {
    const LEN_MIN: usize = 1;

    fn put(&self, out: &mut Output) {
        match self {
            Self::Push(push) => {
                (if push.needs_level_3() { 4_u8 } else { 1 }).put(out);
                (push.position, push.last_epoch).put(out);
                push.acknowledged.put(out);
                push.unacknowledged.put(out);
                push.remote_partition_count.put(out);
                (push.missed_count, push.skipped_count).put(out);
                if push.needs_level_3() {
                    push.rules.put(out);
                    push.earlier.put(out);
                }
            }
            Self::Pull(pull) => {
                (if pull.needs_level_3() { 3_u8 } else { 2 }).put(out);
                pull.source_epochs.put(out);
                pull.source_leader_epoch.put(out);
                (pull.missed_count, pull.counted_end).put(out);
                pull.stop.put(out);
                if pull.needs_level_3() {
                    (pull.backlog_end, pull.complete_ms).put(out);
                }
            }
        }
    }

    fn take(input: &mut Input) -> Result<Self, BadReason> {
        match u8::take(input)? {
            tag @ (1 | 4) => {
                let mut push = PushProgress {
                    position: Field::take(input)?,
                    last_epoch: Field::take(input)?,
                    acknowledged: Field::take(input)?,
                    unacknowledged: Field::take(input)?,
                    remote_partition_count: Field::take(input)?,
                    missed_count: Field::take(input)?,
                    skipped_count: Field::take(input)?,
                    ..PushProgress::default()
                };
                if tag == 4 {
                    (push.rules, push.earlier) = Field::take(input)?;
                }
                let is_canonical = push.needs_level_3() == (tag == 4);
                (is_canonical.then_some(Self::Push(push))).ok_or(BadReason::Tag(tag))
            }
            tag @ (2 | 3) => {
                let mut pull = PullProgress {
                    source_epochs: Field::take(input)?,
                    source_leader_epoch: Field::take(input)?,
                    missed_count: Field::take(input)?,
                    counted_end: Field::take(input)?,
                    stop: Field::take(input)?,
                    ..PullProgress::default()
                };
                if tag == 3 {
                    (pull.backlog_end, pull.complete_ms) = Field::take(input)?;
                }
                let is_canonical = pull.needs_level_3() == (tag == 3);
                (is_canonical.then_some(Self::Pull(pull))).ok_or(BadReason::Tag(tag))
            }
            tag => Err(BadReason::Tag(tag)),
        }
    }
}

fields!(PlacementRules {
    text: String,
    routing_epoch: Option<RoutingEpoch>,
    topics: Vec<(String, u32)>,
});

fields!(EarlierPlacement {
    rules: Option<PlacementRules>,
    remote_partition_count: u32,
    acknowledged: BTreeMap<u32, Offset>,
});

fields!(SiteKey {
    user: String,
    link: LinkId,
});

fields!(SiteReport {
    cluster_id: String,
    link_name: String,
    version: String,
    takes_commands: bool,
    is_blocked: bool,
    lag_records: Option<u64>,
    lag_ms: u64,
});

fields!(Site {
    report: SiteReport,
    address: String,
    contact_ms: i64,
});

fields!(ProducerBatches {
    remote_cluster_id: String,
    producer: ProducerIdAndEpoch,
    sequence: i32,
    batches: Vec<BatchDigest>,
});

fields!(BatchDigest {
    end: Offset,
    record_count: u32,
    crc: u32,
});

fields!(SourceEpoch {
    epoch: Option<LeaderEpoch>,
    start: Offset,
    local_epoch: LeaderEpoch,
});

tagged!(PullStop {
    1 Truncated { offset },
    2 Recreated,
    3 HasOwnRecords,
    4 MissedTombstones,
});

converted!(StateKind, u8, |kind| *kind as u8, |code| {
    Self::ALL.get(usize::from(*code)).copied()
});

fields!(Omission {
    kind: StateKind,
    detail: String,
});
