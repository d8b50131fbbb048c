//! Writes the settings file of an import, and the certificates and passwords that it refers to.
//!
//! The broker's user can read them through its group, and cannot change them. Earlier files are
//! renamed, and never deleted.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use highwater_mosquitto::Plan;
use highwater_record::crc;

use super::Target;
use crate::ToolError;

/// The lines of the package's settings file, without its comments.
const PACKAGED: [&str; 3] = [
    r#"listeners = "127.0.0.1:9092""#,
    r#"mqtt.listeners = "127.0.0.1:1883""#,
    r#"http.listeners = "127.0.0.1:9640""#,
];

const HEADER: &str = "\
# After a change: highwater config check FILE && systemctl restart highwater
# Messages are kept for seven days. For less, add: \"log.retention.ms\" = \"1d\"

";

/// Checks that the import may replace the settings file: it is missing, it is the package's, or
/// an import into the same data directory has written it.
///
/// # Errors
/// [`ToolError`]: the operator must allow the replacement, or choose another file.
pub fn check_replaceable(target: &Target) -> Result<(), ToolError> {
    let shown = target.settings_file.display();
    let text = match fs::read(&target.settings_file) {
        Ok(content) => String::from_utf8_lossy(&content).into_owned(),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(ToolError::failed(format!("cannot read {shown}: {error}."))),
    };
    if target.replaces_settings || is_unchanged(&text, &target.data_dir) {
        return Ok(());
    }
    Err(ToolError::usage(format!(
        "{shown} has settings of your own, which the import would replace. Add --replace-settings, which keeps a copy, \
         or specify another --config."
    )))
}

fn is_unchanged(text: &str, data_dir: &Path) -> bool {
    let is_packaged =
        |line: &str| line.is_empty() || line.starts_with('#') || PACKAGED.contains(&line);
    let is_imported = text
        .split_once('\n')
        .is_some_and(|(first, rest)| first == first_line(rest, data_dir));
    is_imported || text.lines().map(str::trim).all(is_packaged)
}

/// Lets a repeated import recognize its own file, which continues with `rest`.
fn first_line(rest: &str, data_dir: &Path) -> String {
    let checksum = crc::append(
        crc::crc32c(rest.as_bytes()),
        data_dir.as_os_str().as_encoded_bytes(),
    );
    format!("# Written by `highwater import --mosquitto` (checksum {checksum:08x}).")
}

/// The files of an import that is not yet committed. Dropping it restores the earlier ones.
pub(super) struct SettingsFiles {
    /// The group of the broker's user, if that is another one.
    gid: Option<u32>,
    /// Each new path, with where its earlier file is now.
    replaced: Vec<(PathBuf, Option<PathBuf>)>,
}

impl SettingsFiles {
    /// Everything is durable when this returns.
    pub(super) fn write(
        target: &Target,
        plan: &Plan<'_>,
        admin_password: &str,
    ) -> Result<Self, ToolError> {
        let mut files = Self {
            gid: target.owner.map(|owner| owner.gid),
            replaced: Vec::new(),
        };
        let shown = target.settings_file.display();
        let written = files.write_all(target, plan, admin_password);
        written.map_err(|error| {
            ToolError::failed(format!("cannot write {shown} and its files: {error}."))
        })?;
        Ok(files)
    }

    /// Keeps the new files, and returns where the earlier ones are.
    pub(super) fn keep(mut self) -> Vec<PathBuf> {
        self.replaced
            .drain(..)
            .filter_map(|(_, backup)| backup)
            .collect()
    }

    fn write_all(
        &mut self,
        target: &Target,
        plan: &Plan<'_>,
        admin_password: &str,
    ) -> io::Result<()> {
        let parent = target
            .settings_file
            .parent()
            .ok_or(ErrorKind::InvalidInput)?;
        DirBuilder::new()
            .recursive(true)
            .mode(0o755)
            .create(parent)?;
        let (files_dir, temporary) = (
            target.files_dir(),
            target.settings_file.with_extension("import.tmp"),
        );
        self.move_aside(&files_dir)?;
        self.create_dir(&files_dir)?;
        for (name, content) in &plan.files {
            let path = files_dir.join(name);
            let directory = path.parent().expect("it is in the directory");
            if !directory.exists() {
                self.create_dir(directory)?;
            }
            create_file(&path, content, self.gid)?;
        }
        create_file(
            &target.admin_file(),
            client_config(plan, admin_password).as_bytes(),
            None,
        )?;
        let _ = fs::remove_file(&temporary);
        create_file(
            &temporary,
            settings_text(plan, &target.data_dir).as_bytes(),
            self.gid,
        )?;
        self.move_aside(&target.settings_file)?;
        fs::rename(&temporary, &target.settings_file)?;
        File::open(parent)?.sync_all()
    }

    fn move_aside(&mut self, path: &Path) -> io::Result<()> {
        let exists = |path: &Path| path.symlink_metadata().is_ok();
        let mut backups =
            (1..).map(|number| path.with_added_extension(format!("before-import-{number}")));
        let backup = backups
            .find(|backup| !exists(backup))
            .filter(|_| exists(path));
        if let Some(backup) = &backup {
            fs::rename(path, backup)?;
        }
        self.replaced.push((path.to_owned(), backup));
        Ok(())
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        DirBuilder::new().mode(0o700).create(path)?;
        share(&File::open(path)?, self.gid, 0o750)
    }
}

impl Drop for SettingsFiles {
    fn drop(&mut self) {
        // After an error here, the operator still has the earlier files under their other names.
        for (path, backup) in self.replaced.drain(..) {
            let _ = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
            let _ = backup.map(|backup| fs::rename(backup, path));
        }
    }
}

/// Only the current user can read it, and the group `gid`.
fn create_file(path: &Path, content: &[u8], gid: Option<u32>) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    share(&file, gid, 0o640)?;
    file.write_all(content)?;
    file.sync_all()?;
    File::open(path.parent().expect("the path is absolute"))?.sync_all()
}

fn share(file: &File, gid: Option<u32>, mode: u32) -> io::Result<()> {
    if gid.is_some() {
        fchown(file, None, gid)?;
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    Ok(())
}

fn settings_text(plan: &Plan<'_>, data_dir: &Path) -> String {
    let lines = plan
        .settings
        .iter()
        .map(|(key, value)| format!("{} = {}\n", quoted(key), quoted(value)));
    let rest = HEADER.to_owned() + &String::from_iter(lines);
    format!("{}\n{rest}", first_line(&rest, data_dir))
}

/// `text` as a string of TOML.
fn quoted(text: &str) -> String {
    let escape = |char: char| match char {
        '"' | '\\' => format!("\\{char}"),
        _ if char.is_control() => format!("\\u{:04x}", u32::from(char)),
        _ => char.to_string(),
    };
    format!("\"{}\"", String::from_iter(text.chars().map(escape)))
}

fn client_config(plan: &Plan<'_>, password: &str) -> String {
    let first = plan.settings["listeners"]
        .split(',')
        .next()
        .unwrap_or_default();
    let address = first.rsplit("://").next().unwrap_or_default();
    let address = address
        .replace("0.0.0.0:", "127.0.0.1:")
        .replace("[::]:", "127.0.0.1:");
    format!(
        "# The login of the super user, for `highwater --client-config`, `kcat -F` and the console.\n\
         bootstrap.servers={address}\n\
         security.protocol=SASL_PLAINTEXT\n\
         sasl.mechanism=SCRAM-SHA-512\n\
         sasl.username={}\n\
         sasl.password={password}\n",
        plan.admin
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_packaged_file_and_that_of_the_same_import_count_as_unchanged() {
        let (ours, other) = (Path::new("/ours"), Path::new("/other"));
        let packaged = include_str!("../../../../packaging/highwater.toml");
        let imported = format!(
            "{}\ninsecure = true\n",
            first_line("insecure = true\n", ours)
        );
        for text in [packaged, &imported] {
            assert!(is_unchanged(text, ours));
            assert!(!is_unchanged(&format!("{text}num.partitions = 7\n"), ours));
        }
        assert!(!is_unchanged(&imported, other));
    }
}
