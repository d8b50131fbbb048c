//! Rejects a startup that would open a secured data directory because a setting is missing, for example
//! without the settings file. A value that is given always applies.

use std::io;
use std::path::Path;

use highwater_metadata::MetadataState;
use highwater_metadata::settings::{Layers, StaticSettings};
use highwater_runtime::{Disk, Runtime};

use crate::NodeError;

/// The name of the [`Protection`] of the last startup.
const FILE: &str = "secured";
const AUTHORIZER: &str = "authorizer.enable";

/// What keeps a client from doing everything, from the weakest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Protection {
    None,
    Logins,
    Acls,
}

impl Protection {
    /// `requires_logins` is whether each listener for Kafka or MQTT clients does.
    pub(crate) fn of(settings: &StaticSettings, requires_logins: bool) -> Self {
        let security = Layers::of_statics(settings).broker_settings().security;
        Self::strongest(security.has_authorizer, requires_logins)
    }

    fn strongest(has_acls: bool, has_logins: bool) -> Self {
        match (has_acls, has_logins) {
            (true, _) => Self::Acls,
            (false, true) => Self::Logins,
            (false, false) => Self::None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::None => "",
            Self::Logins => "logins",
            Self::Acls => "ACLs",
        }
    }

    fn stored(disk: &Disk) -> Self {
        let content = disk.read(FILE).unwrap_or_default();
        let is_named = |it: Self| content == it.name().as_bytes();
        Self::strongest(is_named(Self::Acls), is_named(Self::Logins))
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
            "the data in {dir} is protected by {}, and with these settings a client could read and change \
             all of it. Start the broker with its settings, or once with -c {AUTHORIZER}=false.",
            stored.name()
        )))
    }

    /// Records this for [`Protection::check`]. A full disk must not prevent the startup, so errors are ignored.
    pub(crate) async fn store(self, runtime: &Runtime) {
        if Self::stored(runtime.disk()) != self {
            let _ = runtime.disk().publish(FILE, self.name().into()).await;
        }
    }
}

/// Makes the data directory `dir`, which no broker has opened yet, need the protection for which its
/// `metadata` has ACLs or users.
///
/// # Errors
/// The file cannot be written.
pub fn mark_secured(dir: &Path, metadata: &MetadataState) -> io::Result<()> {
    let has_users = metadata
        .users()
        .is_some_and(|it| it.names().next().is_some());
    match Protection::strongest(metadata.acls().iter().next().is_some(), has_users) {
        Protection::None => Ok(()),
        protection => std::fs::write(dir.join(FILE), protection.name()),
    }
}
