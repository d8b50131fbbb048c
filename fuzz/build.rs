//! Lists the peer and admin requests of the golden files, so that a new request is fuzzed too.

use std::collections::BTreeSet;
use std::{env, fs, io};

/// `ClusterLevel::FIRST`.
const FIRST_LEVEL: u8 = 2;

fn main() -> io::Result<()> {
    let mut golden = String::new();
    println!("cargo::rerun-if-changed=../tests/golden");
    for level in FIRST_LEVEL..=u8::MAX {
        for name in ["core", "server"] {
            // The files of a new level are missing until its tests have run.
            match fs::read_to_string(format!("../tests/golden/level-{level}/peer-{name}.txt")) {
                Err(error) if level > FIRST_LEVEL && error.kind() == io::ErrorKind::NotFound => {}
                text => golden += &text?,
            }
        }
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
