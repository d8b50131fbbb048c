//! Writes the settings and the data directory that replace a stopped mosquitto (ADR 28).
//!
//! ```text
//! stage the data directory --> write the settings and their files --> check them --> commit
//! ```
//! Until the commit, the data directory has files but no `highwater.meta`, so no broker starts from it.

mod data_dir;
mod host;
mod settings_files;

use std::path::{Path, PathBuf};

use highwater_metadata::StaticSettings;
use highwater_mosquitto::{Outcome, Plan};
use highwater_real_runtime::disk::META_FILE;
use highwater_sasl::{Credential, ScramHash};

use crate::ToolError;
use crate::staging::{Layout, Staging};
pub use host::{HostFiles, Owner, find_running, has_ipv6};
use settings_files::SettingsFiles;
pub use settings_files::check_replaceable;

const LAYOUT: Layout = Layout {
    command: "import",
    source: "mosquitto's directory",
    option: "--data-dir",
    staging: "import.tmp",
    commit_file: META_FILE,
};

/// Where an import writes.
pub struct Target {
    /// The absolute path of the data directory. It must be missing or empty.
    pub data_dir: PathBuf,
    /// The absolute path of the settings file.
    pub settings_file: PathBuf,
    /// Whether to replace a settings file that the operator has changed.
    pub replaces_settings: bool,
    /// The user who runs the broker; `None` for the current one.
    pub owner: Option<Owner>,
}

impl Target {
    /// The directory for the certificates and passwords that the settings refer to.
    #[must_use]
    pub fn files_dir(&self) -> PathBuf {
        self.settings_file.with_extension("imported")
    }

    /// Whether a broker has used the data directory.
    #[must_use]
    pub fn has_data(&self) -> bool {
        self.data_dir.join(META_FILE).exists()
    }

    /// The client configuration with the login of the super user.
    #[must_use]
    pub fn admin_file(&self) -> PathBuf {
        self.files_dir().join("admin.properties")
    }
}

/// Writes `plan`, whose settings are valid and are `settings`. `random` returns secret random
/// bytes. `check` gets the path of the new settings file, and can cancel the import.
///
/// Returns the paths to which earlier files were moved.
///
/// # Errors
/// [`ToolError`]. Nothing was changed.
///
/// # Panics
/// If a line of the plan stops the import.
pub fn import(
    plan: &Plan<'_>,
    settings: &StaticSettings,
    target: &Target,
    random: fn() -> [u8; Credential::SALT_LEN],
    check: &dyn Fn(&Path) -> Result<(), ToolError>,
) -> Result<Vec<PathBuf>, ToolError> {
    assert_eq!(plan.report.count(Outcome::Stops), 0);
    let staging = Staging::create(&LAYOUT, &target.data_dir, &[])?;
    check_replaceable(target)?;
    let new_password = || random().map(|byte| format!("{byte:02x}")).concat();
    let admin_password = new_password();
    let passwords = [(&plan.admin, admin_password.clone())].into_iter();
    let mut users = Vec::from_iter(plan.users.clone());
    for (user, password) in
        passwords.chain(plan.bridge_user.iter().map(|user| (user, new_password())))
    {
        for hash in ScramHash::ALL {
            let credential = Credential::from_password(
                hash,
                password.as_bytes(),
                &random(),
                Credential::ITERATIONS_MIN,
            );
            users.push((
                user.clone(),
                credential.expect("the salt and the iteration count are valid"),
            ));
        }
    }
    data_dir::write(staging.path(), plan, settings, users)?;
    if let Some(owner) = &target.owner {
        owner.take_tree(&target.data_dir)?;
    }
    let files = SettingsFiles::write(target, plan, &admin_password)?;
    check(&target.settings_file)?;
    let committed = staging.commit();
    // The last steps of a commit can fail after the data directory has become usable.
    let backups = target.has_data().then(|| files.keep());
    committed.map(|()| backups.unwrap_or_default())
}
