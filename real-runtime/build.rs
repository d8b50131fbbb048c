//! Lets the `rocksdb` crate link against a system RocksDB that is older than its bindings.

use std::path::PathBuf;
use std::{env, fs};

/// The crate's options refer to this destructor, which RocksDB 7.8 lacks. It is never called,
/// because no write buffer manager is created. Source: docs/adr/0001-rocksdb.md.
const SCRIPT: &str = "PROVIDE(rocksdb_write_buffer_manager_destroy = 0);\n";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let is_linux = env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux");
    if !is_linux || env::var_os("CARGO_FEATURE_ROCKSDB").is_none() {
        return;
    }
    // Unlike a linker argument, a library reaches every dependent. It may be a linker script.
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets it"));
    fs::write(out.join("librocksdb_compat.so"), SCRIPT).expect("OUT_DIR is writable");
    println!("cargo::rustc-link-search=native={}", out.display());
    println!("cargo::rustc-link-lib=dylib=rocksdb_compat");
}
