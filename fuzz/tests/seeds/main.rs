//! Runs every decoder on its seeds and on `fuzz/inputs`, and writes them out for `ci/fuzz`.

#![cfg(debug_assertions)]

mod clients;
mod import;
mod peer;
mod schema;
mod state;
mod storage;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use highwater_fuzz::{self as fuzz, Decoder, SEPARATOR};

const TARGETS: [(&str, &[Decoder]); 7] = [
    ("kafka", fuzz::kafka::DECODERS),
    ("mqtt", fuzz::mqtt::DECODERS),
    ("peer", fuzz::peer::DECODERS),
    ("log", fuzz::log::DECODERS),
    ("state", fuzz::state::DECODERS),
    ("import", fuzz::import::DECODERS),
    ("schema", fuzz::schema::DECODERS),
];

#[test]
fn every_decoder_accepts_its_seeds_and_survives_past_findings() {
    let mut seeds = Seeds::default();
    for add in [
        clients::add,
        peer::add,
        storage::add,
        state::add,
        import::add,
        schema::add,
    ] {
        add(&mut seeds);
    }
    let names = TARGETS.iter().flat_map(|it| it.1).map(|it| it.name);
    let unseeded = Vec::from_iter(names.filter(|name| seeds.inputs.iter().all(|it| it.0 != *name)));
    for directory in entries("inputs") {
        for path in entries(&directory) {
            eprintln!("running {}", path.display());
            let input = fs::read(path).expect("a file");
            find(file_name(&directory)).2.run(&input);
            seeds
                .inputs
                .insert((file_name(&directory).to_owned(), input));
        }
    }
    seeds
        .write(&Path::new(env!("CARGO_TARGET_TMPDIR")).join("fuzz-seeds"))
        .expect("the directory is writable");
    assert_eq!(
        (seeds.rejected, unseeded),
        (vec![], vec![]),
        "rejected seeds, decoders without seeds"
    );
}

#[derive(Default)]
struct Seeds {
    inputs: BTreeSet<(String, Vec<u8>)>,
    rejected: Vec<String>,
}

impl Seeds {
    /// Adds an input that `decoder` must accept.
    fn add(&mut self, decoder: &str, input: impl AsRef<[u8]>) {
        let input = input.as_ref();
        if !self.add_if_accepted(decoder, input) {
            self.rejected.push(format!(
                "{decoder}: {}",
                input[..input.len().min(40)].escape_ascii()
            ));
        }
    }

    fn add_parts(&mut self, decoder: &str, parts: &[impl AsRef<[u8]>]) {
        self.add(
            decoder,
            Vec::from_iter(parts.iter().map(AsRef::as_ref)).join(SEPARATOR),
        );
    }

    fn add_if_accepted(&mut self, decoder: &str, input: &[u8]) -> bool {
        let is_accepted = !input.is_empty() && find(decoder).2.run(input);
        if is_accepted {
            self.inputs.insert((decoder.to_owned(), input.to_vec()));
        }
        is_accepted
    }

    fn write(&self, root: &Path) -> std::io::Result<()> {
        let _ = fs::remove_dir_all(root);
        for (number, (name, input)) in self.inputs.iter().enumerate() {
            let (target, index, _) = find(name);
            fs::create_dir_all(root.join(target))?;
            fs::write(
                root.join(format!("{target}/{name}-{number}")),
                [&[index], &input[..]].concat(),
            )?;
        }
        Ok(())
    }
}

/// Returns the decoder `name` with its target and its index there.
fn find(name: &str) -> (&'static str, u8, &'static Decoder) {
    let mut all = TARGETS
        .into_iter()
        .flat_map(|(target, all)| (0..).zip(all).map(move |(index, it)| (target, index, it)));
    all.find(|it| it.2.name == name)
        .unwrap_or_else(|| panic!("no decoder is named {name}"))
}

fn entries(directory: impl AsRef<Path>) -> BTreeSet<PathBuf> {
    fs::read_dir(directory)
        .expect("a directory")
        .map(|it| it.expect("an entry").path())
        .collect()
}

fn file_name(path: &Path) -> &str {
    path.file_name().and_then(|it| it.to_str()).expect("a name")
}
