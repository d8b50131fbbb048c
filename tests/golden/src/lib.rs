//! Compares samples with the golden files of each released cluster level. See `README.md`.

#![forbid(unsafe_code)]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

use highwater_types::{ClusterLevel, LEVELS};

/// The contents of files, by their relative paths.
pub type Files = BTreeMap<String, Vec<u8>>;

/// Asserts that each pattern matches one of the values of an iterator. Compiles only if the patterns
/// are exhaustive, so a new variant needs a sample.
#[macro_export]
macro_rules! assert_covers {
    ($values:expr, $($pattern:pat),+ $(,)?) => {{
        let kind_of = |value| match value { $($pattern => stringify!($pattern)),+ };
        let kinds: Vec<&str> = $values.into_iter().map(kind_of).collect();
        for kind in [$(stringify!($pattern)),+] {
            assert!(kinds.contains(&kind), "add a sample of {kind}");
        }
    }};
}

/// The released levels in ascending order.
pub fn levels() -> impl Iterator<Item = ClusterLevel> {
    LEVELS.iter().map(|(level, ..)| *level)
}

/// The line for an encoding: `name [hex]`.
pub fn line(name: impl Display, bytes: &[u8]) -> String {
    let hex = String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")));
    format!("{name} [{hex}]")
}

/// The name of an enum's variant.
pub fn variant_name(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}")
        .chars()
        .take_while(char::is_ascii_alphanumeric)
        .collect()
}

/// Checks that the file `{name}.txt` of each level has exactly the `lines` for that level, in any order.
/// A format that a later level introduced has neither lines nor a file.
///
/// # Panics
/// With the lines that differ.
pub fn check(name: &str, lines: impl Fn(ClusterLevel) -> Vec<String>) {
    for level in levels() {
        let (path, lines) = (path_of(level, &format!("{name}.txt")), lines(level));
        if lines.is_empty() && level < ClusterLevel::LATEST && !path.exists() {
            continue;
        }
        if should_create(level, &path) {
            write(&path, (lines.join("\n") + "\n").as_bytes());
        }
        let differences = differences(&read(level, name), &lines);
        assert!(
            differences.is_empty(),
            "{} differs from the code (- file, + code). A released level never changes: \
             add a level (tests/golden/README.md).\n{differences}",
            path.display()
        );
    }
}

/// The text of the file `{name}.txt` of `level`.
///
/// # Panics
/// If it cannot be read.
pub fn read(level: ClusterLevel, name: &str) -> String {
    let path = path_of(level, &format!("{name}.txt"));
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The files in the directory `name` of `level`. `generate` creates those of a new level.
///
/// # Panics
/// If they cannot be read.
pub fn directory(level: ClusterLevel, name: &str, generate: impl FnOnce() -> Files) -> Files {
    let root = path_of(level, name);
    if should_create(level, &root) {
        generate()
            .iter()
            .for_each(|(path, content)| write(&root.join(path), content));
    }
    read_tree(&root)
}

/// All files below `root`.
///
/// # Panics
/// If they cannot be read.
pub fn read_tree(root: &Path) -> Files {
    let mut files = Files::new();
    for entry in fs::read_dir(root).expect("the directory exists") {
        let entry = entry.expect("it can be listed");
        let (path, name) = (entry.path(), entry.file_name().display().to_string());
        if path.is_dir() {
            files.extend(
                read_tree(&path)
                    .into_iter()
                    .map(|(rest, it)| (format!("{name}/{rest}"), it)),
            );
        } else {
            files.insert(name, fs::read(path).expect("it can be read"));
        }
    }
    files
}

fn path_of(level: ClusterLevel, name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("level-{level}/{name}"))
}

/// Only the missing files of the latest level are ever written.
fn should_create(level: ClusterLevel, path: &Path) -> bool {
    if path.exists() {
        return false;
    }
    let path = path.display();
    assert!(
        level == ClusterLevel::LATEST,
        "{path} is missing: restore it from git"
    );
    assert!(
        std::env::var_os("HIGHWATER_BLESS").is_some(),
        "{path} is missing: see tests/golden/README.md"
    );
    true
}

fn write(path: &Path, content: &[u8]) {
    fs::create_dir_all(path.parent().expect("it is in a level's directory"))
        .expect("the checkout is writable");
    fs::write(path, content).expect("the checkout is writable");
}

fn differences(golden: &str, lines: &[String]) -> String {
    let (old, new) = (
        BTreeSet::from_iter(golden.lines()),
        BTreeSet::from_iter(lines.iter().map(String::as_str)),
    );
    let removed = old.difference(&new).map(|it| format!("- {it}\n"));
    removed
        .chain(new.difference(&old).map(|it| format!("+ {it}\n")))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_missing_and_new_lines_differ_from_a_golden_file() {
        let lines = [line("d", &[]), line("b", &[2]), line("a", &[10])];
        assert_eq!(
            differences("a [0a]\nb [01]\nc []\n", &lines),
            "- b [01]\n- c []\n+ b [02]\n+ d []\n"
        );
    }
}
