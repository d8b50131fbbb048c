//! The contract of `Objects` on both runtimes. `tests/object_store` has the cases with an S3 server.

use highwater_tests::contract::{Real, Sim, objects};

fn in_directory(test: impl FnOnce(&str)) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    test(&format!("file://{}", dir.path().display()));
}

#[test]
fn random_steps_on_the_simulated_store() {
    (0..20).for_each(|seed| objects::random_steps::<Sim>(seed, 300, "s3://bucket/prefix"));
}

#[test]
fn random_steps_in_a_directory() {
    (0..4).for_each(|seed| in_directory(|url| objects::random_steps::<Real>(seed, 300, url)));
}

#[test]
fn concurrent_requests_on_the_simulated_store() {
    objects::concurrent_requests::<Sim>("s3://bucket");
}

#[test]
fn concurrent_requests_in_a_directory() {
    in_directory(objects::concurrent_requests::<Real>);
}
