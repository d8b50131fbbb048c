//! Lists the peer and admin requests of the golden files, so that a new request is fuzzed too.

use std::collections::BTreeSet;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let mut golden = String::new();
    for path in [
        "../engine/protocol/peer/src/tests/golden.txt",
        "../engine/server/tests/peer_messages/golden.txt",
    ] {
        println!("cargo::rerun-if-changed={path}");
        golden += &fs::read_to_string(path)?;
    }
    let requests = golden.lines().filter(|line| line.contains(" request ["));
    let names: BTreeSet<_> = requests.filter_map(|line| line.split(' ').next()).collect();
    let list = Vec::from_iter(names.iter().map(|name| format!("body_of::<{name}>")));
    let out = env::var("OUT_DIR").map_err(io::Error::other)?;
    fs::write(
        format!("{out}/requests.rs"),
        format!("[{}]", list.join(", ")),
    )?;
    fs::write(format!("{out}/golden.txt"), golden)
}
