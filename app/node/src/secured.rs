//! Rejects a startup that would open a secured data directory because a setting is missing, for example
//! without the settings file. A value that is given always applies.

use std::io;
use std::path::Path;

use highwater_metadata::MetadataState;
use highwater_metadata::settings::{
    AUTHORIZER_SETTING as AUTHORIZER, Configs, INITIAL_USERS_SETTING, Layers, StaticSettings,
};
use highwater_runtime::{Disk, Runtime};

use crate::NodeError;
use crate::listeners::ListenerPlan;

/// The name of the [`Protection`] of the last startup.
const FILE: &str = "secured";

/// What keeps a client from doing everything, from the weakest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protection {
    None,
    /// Some listener requires a login. This is all that a backup with users says about its cluster.
    Users,
    /// Each listener for Kafka or MQTT clients requires a login.
    Logins,
    Acls,
}

impl Protection {
    pub(crate) fn of(settings: &StaticSettings, listeners: &ListenerPlan) -> Self {
        let security = Layers::of_statics(settings).broker_settings().security;
        if security.has_authorizer {
            Self::Acls
        } else if listeners.requires_logins() {
            Self::Logins
        } else if listeners.has_logins() {
            Self::Users
        } else {
            Self::None
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Users => "users",
            Self::Logins => "logins",
            Self::Acls => "ACLs",
        }
    }

    fn stored(disk: &Disk) -> Self {
        let content = disk.read(FILE).unwrap_or_default();
        [Self::Users, Self::Logins, Self::Acls]
            .into_iter()
            .find(|it| content == it.name().as_bytes())
            .unwrap_or(Self::None)
    }

    /// Checks that this is no weaker than what [`Protection::store`] has recorded, unless `settings` say so.
    pub(crate) fn check(
        self,
        disk: &Disk,
        settings: &StaticSettings,
        dir: &str,
    ) -> Result<(), NodeError> {
        let stored = Self::stored(disk);
        if self >= stored || settings.value(AUTHORIZER).is_some() {
            return Ok(());
        }
        Err(NodeError::usage(format!(
            "the data in {dir} {}, and with these settings a client could read and change \
             all of it. Start the broker with its settings, or once with -c {AUTHORIZER}=false.",
            match stored {
                Self::Users => "has users".to_owned(),
                _ => format!("is protected by {}", stored.name()),
            }
        )))
    }

    /// Records this for [`Protection::check`]. A full disk must not prevent the startup, so errors are ignored.
    pub(crate) async fn store(self, runtime: &Runtime) {
        // With one open listener and no ACLs, a client can do everything already.
        let kept = if self == Self::Users {
            Self::None
        } else {
            self
        };
        if Self::stored(runtime.disk()) != kept {
            let _ = runtime.disk().publish(FILE, kept.name().into()).await;
        }
    }
}

/// Makes the data directory `dir`, which no broker has opened yet, need the protection for which its
/// `metadata` has ACLs or users, or which the `source_settings` of the original brokers gave.
///
/// # Errors
/// The file cannot be written.
pub fn mark_secured(
    dir: &Path,
    metadata: &MetadataState,
    source_settings: &[Configs],
) -> io::Result<()> {
    let values = |key| {
        source_settings
            .iter()
            .filter_map(move |settings| settings.get(key))
    };
    let has_users = metadata
        .users()
        .is_some_and(|it| it.names().next().is_some());
    let protection = if metadata.acls().iter().next().is_some()
        || values(AUTHORIZER).any(|is_on| is_on == "true")
    {
        Protection::Acls
    } else if has_users || values(INITIAL_USERS_SETTING).next().is_some() {
        Protection::Users
    } else {
        return Ok(());
    };
    std::fs::write(dir.join(FILE), protection.name())
}
