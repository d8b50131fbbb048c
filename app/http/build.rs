//! Embeds the files below `console/`: writes the table that `src/console.rs` includes.

use std::fmt::Write;
use std::hash::{DefaultHasher, Hasher};
use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=console");
    let mut table = String::from("&[\n");
    add_directory(Path::new("console"), "", &mut table)?;
    table.push_str("]\n");
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    fs::write(out.join("console.rs"), table)
}

/// Appends a row for each file below `directory`, whose URL path is `prefix`.
fn add_directory(directory: &Path, prefix: &str, table: &mut String) -> io::Result<()> {
    let mut entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let name = entry.file_name().to_string_lossy().into_owned();
        let path = format!("{prefix}/{name}");
        // Hidden files and backups belong to editors.
        if name.starts_with('.') || name.ends_with('~') {
            continue;
        }
        if entry.file_type()?.is_dir() {
            add_directory(&entry.path(), &path, table)?;
            continue;
        }
        let mut hasher = DefaultHasher::new();
        hasher.write(&fs::read(entry.path())?);
        let etag = format!("\"{:016x}\"", hasher.finish());
        let file = format!("concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/console\", {path:?})");
        let content = format!("include_bytes!({file})");
        let _ = writeln!(
            table,
            "File {{ path: {path:?}, etag: {etag:?}, content: {content} }},"
        );
    }
    Ok(())
}
