//! Lets the `rocksdb` crate link against Homebrew's RocksDB, or one that is older than its bindings.

use std::path::PathBuf;
use std::{env, fs};

/// The crate's options refer to this destructor, which RocksDB 7.8 lacks. It is never called,
/// because no write buffer manager is created. Source: docs/adr/0001-rocksdb.md.
const SCRIPT: &str = "PROVIDE(rocksdb_write_buffer_manager_destroy = 0);\n";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if env::var_os("CARGO_FEATURE_ROCKSDB").is_none() {
        return;
    }
    match env::var("CARGO_CFG_TARGET_OS").as_deref() {
        Ok("linux") => provide_missing_symbol(),
        Ok("macos") => search_homebrew(),
        _ => {}
    }
}

/// On Apple silicon, the linker does not search Homebrew's directories by itself.
fn search_homebrew() {
    println!("cargo::rerun-if-env-changed=HOMEBREW_PREFIX");
    let prefix = env::var("HOMEBREW_PREFIX").unwrap_or_else(|_| "/opt/homebrew".to_owned());
    println!("cargo::rustc-link-search=native={prefix}/opt/rocksdb/lib");
}

fn provide_missing_symbol() {
    // Unlike a linker argument, a library reaches every dependent. It may be a linker script.
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    fs::write(out.join("librocksdb_compat.so"), SCRIPT).expect("OUT_DIR is writable");
    println!("cargo::rustc-link-search=native={}", out.display());
    println!("cargo::rustc-link-lib=dylib=rocksdb_compat");
}
