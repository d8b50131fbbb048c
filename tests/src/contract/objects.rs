//! Object store contract tests: the result of each request, also after a crash and with concurrent ones.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use highwater_runtime::{ObjectErrorKind, Objects, ObjectsConfig};

use super::{Draws, World};

/// Some are prefixes of others, and `-` sorts before `/`.
const KEYS: [&str; 7] = ["x", "a/x", "a/x.y", "a/b/x", "a/b/y", "a/b-1/x", "ab/c/d/x"];
const DIRS: [&str; 7] = ["", "a", "a/b", "ab", "ab/c", "x", "missing/a"];

type Model = BTreeMap<&'static str, Bytes>;

/// Runs `steps` random steps from `seed` on the empty store at `url`.
///
/// # Panics
/// When the store breaks its contract.
pub fn random_steps<W: World>(seed: u64, steps: usize, url: &str) {
    let (mut draws, mut world, mut model) = (Draws::new(seed), W::start(seed), Model::new());
    for step in 0..steps {
        if draws.below(50) == 0 {
            world = world.crash();
        }
        let at = format!("seed {seed}, step {step}");
        world.run(random_step(&open(&world, url), &mut model, &mut draws, &at));
    }
}

async fn random_step(objects: &Objects, model: &mut Model, draws: &mut Draws, at: &str) {
    let key = draws.of(&KEYS);
    let stored = model.get(key).cloned().ok_or(ObjectErrorKind::NotFound);
    match draws.below(6) {
        0 => {
            let parts =
                Vec::from_iter((0..draws.below(4)).map(|_| Bytes::from(draws.some_bytes(20))));
            model.insert(key, parts.concat().into());
            objects.put(key, parts).await.expect(at);
        }
        1 => {
            let found = objects.get(key, None).await;
            assert!(
                found.as_ref().err().is_none_or(|it| it.url.ends_with(key)),
                "{at}: {found:?}"
            );
            assert_eq!(found.map_err(|it| it.kind), stored, "{at}");
        }
        2 => {
            let start = draws.below(30);
            let end = start + 1 + draws.below(30);
            let found = objects.get(key, Some(start as u64..end as u64)).await;
            let expected = stored.map(|it| it.slice(start.min(it.len())..end.min(it.len())));
            assert_eq!(found.map_err(|it| it.kind), expected, "{at}");
        }
        3 => {
            let dir = draws.of(&DIRS);
            let prefix = format!("{dir}/");
            let below = model
                .keys()
                .filter_map(|it| it.strip_prefix(prefix.trim_start_matches('/')));
            let names = BTreeSet::from_iter(below.filter_map(|it| it.split('/').next()));
            assert_eq!(
                objects.list(dir).await.expect(at),
                Vec::from_iter(names),
                "{at}"
            );
        }
        4 => {
            let to = draws.of(&Vec::from_iter(KEYS.into_iter().filter(|it| *it != key)));
            let expected = stored.map(|bytes| drop(model.insert(to, bytes)));
            assert_eq!(
                objects.copy(key, to).await.map_err(|it| it.kind),
                expected,
                "{at}"
            );
        }
        _ => {
            model.remove(key);
            objects.delete(key).await.expect(at);
        }
    }
}

/// A write succeeds while the last other object of its directory is deleted, and a concurrent read
/// finds all of it or nothing.
///
/// # Panics
/// When the store breaks its contract.
pub fn concurrent_requests<W: World>(url: &str) {
    let world = W::start(1);
    let (objects, part) = (open(&world, url), Bytes::from(vec![7; 1000]));
    world.run(async {
        for round in 0..100 {
            let [old, new] = [round, round + 1].map(|it| format!("a/b/c/{it}"));
            let (deleted, written) = (
                objects.delete(&old),
                objects.put(&new, vec![part.clone(); 100]),
            );
            for _ in 0..5 {
                let len = objects
                    .get(&new, None)
                    .await
                    .map(|it| it.len())
                    .map_err(|it| it.kind);
                assert!(
                    matches!(len, Ok(100_000) | Err(ObjectErrorKind::NotFound)),
                    "{len:?}"
                );
            }
            assert_eq!((deleted.await, written.await), (Ok(()), Ok(())));
        }
        assert_eq!(
            objects.entries("a/b/c").await,
            Ok(vec![("100".to_owned(), 100_000)])
        );
    });
}

fn open(world: &impl World, url: &str) -> Objects {
    let config = ObjectsConfig {
        url: url.to_owned(),
        ..ObjectsConfig::default()
    };
    world
        .runtime()
        .open_objects(&config)
        .expect("the URL is valid")
}
