//! The journal on the simulated disk: a model test against plain fsync, and each fault by itself.

mod model;

use std::time::Duration;

use highwater_runtime::{BLOCK_BYTES, File};
use highwater_sim_runtime::{Tear, TestRuntime};

use crate::{Content, DIR, Journal, MANIFEST, needs_replay};

const LOSE_ALL: Tear = Tear {
    unit: 512,
    keep_percent: 0,
};
/// Four files of four blocks.
const TINY: u64 = 64 << 10;
const BLOCK: u64 = BLOCK_BYTES as u64;

/// A journal, and the durable files `a/f` and `b/f`.
struct World {
    rt: TestRuntime,
    journal: Journal,
}

impl World {
    fn new(limit: u64) -> Self {
        let rt = TestRuntime::new(1);
        for dir in ["a", "b"] {
            rt.disk().create_dir(dir).expect("space");
            rt.disk().create(&format!("{dir}/f")).expect("space");
            rt.block_on(rt.disk().sync_dir(dir)).expect("no fault");
        }
        rt.block_on(rt.disk().sync_dir("")).expect("no fault");
        let world = Self::open(rt);
        world.journal.set_limit(limit);
        world.append("a", b"");
        world
    }

    fn open(rt: TestRuntime) -> Self {
        let (journal, _) = rt
            .block_on(Journal::open(&rt, decode, &|| {}))
            .expect("it opens");
        Self { rt, journal }
    }

    fn lose_power(self) -> Self {
        Self::open(self.rt.power_loss(LOSE_ALL))
    }

    fn file(&self, dir: &str) -> File {
        self.rt.disk().open(&format!("{dir}/f")).expect("it exists")
    }

    fn content(&self, dir: &str) -> Vec<u8> {
        self.rt
            .disk()
            .read(&format!("{dir}/f"))
            .expect("it exists")
            .to_vec()
    }

    /// Appends in a commit of its own, or else with an fsync. Returns whether the commit succeeded.
    fn append(&self, dir: &str, bytes: &[u8]) -> bool {
        let position = self.file(dir).append(&[bytes]).expect("space");
        let mut commit = self.rt.block_on(self.journal.begin_commit());
        let is_added = commit.add(&format!("{dir}/f"), position, &[Content::Plain(bytes)]);
        let is_committed = self.rt.block_on(commit.write()).is_ok() && is_added;
        if !is_committed {
            self.fsync(dir);
        }
        self.rt.advance(Duration::from_millis(1));
        is_committed
    }

    fn fsync(&self, dir: &str) {
        self.journal.begin_fsync(dir);
        self.rt.block_on(self.file(dir).sync()).expect("no fault");
        self.journal.finish_fsync(dir);
    }

    fn reclaim(&self) {
        while let Some(dir) = self.journal.next_to_reclaim() {
            self.fsync(&dir);
        }
        self.rt.advance(Duration::from_millis(1));
    }

    /// Returns false if a loss was reported.
    fn restore(&self, dir: &str) -> bool {
        let mut is_intact = true;
        self.rt
            .block_on(
                self.journal
                    .restore(dir, Box::pin(async { is_intact = false })),
            )
            .expect("no fault");
        is_intact
    }

    fn has_journal(&self) -> bool {
        self.rt.disk().open(MANIFEST).is_ok() || self.rt.disk().list(DIR).is_ok()
    }
}

/// An encoded entry is a byte, and how many hundreds of it there are.
fn decode(entry: &[u8]) -> Option<Vec<u8>> {
    let &[byte, hundreds] = entry else {
        return None;
    };
    Some(vec![byte; 100 * usize::from(hundreds)])
}

fn commit_encoded(world: &World, entry: &[u8], plain: &[u8]) {
    let position = world.file("a").append(&[b"<", plain, b">"]).expect("space");
    let encoded = Content::Encoded {
        bytes: entry,
        plain_len: plain.len(),
    };
    let mut commit = world.rt.block_on(world.journal.begin_commit());
    assert!(commit.add(
        "a/f",
        position,
        &[Content::Plain(b"<"), encoded, Content::Plain(b">")]
    ));
    world.rt.block_on(commit.write()).expect("no fault");
    world.rt.advance(Duration::from_millis(1));
}

#[test]
fn replay_restores_an_encoded_entry_between_plain_ones() {
    let world = World::new(TINY);
    commit_encoded(&world, &[b'x', 1], &[b'x'; 100]);
    assert_eq!(needs_replay(world.rt.disk(), decode), Ok(false));
    assert_eq!(
        world.lose_power().content("a"),
        [&b"<"[..], &[b'x'; 100], b">"].concat()
    );
}

#[test]
fn an_entry_that_cannot_be_decoded_is_corruption() {
    let world = World::new(TINY);
    commit_encoded(&world, b"?", b"xx");
    assert!(world.lose_power().journal.is_corrupt());
}

#[test]
fn encoded_entries_are_reclaimed_by_the_size_that_they_restore() {
    let world = World::new(TINY);
    // As many commits of one block would fill only one and a half files.
    for _ in 0..6 {
        commit_encoded(&world, &[b'x', 200], &[b'x'; 20_000]);
    }
    assert!(world.journal.is_reclaim_due());
}

/// Three commits, at the first three blocks of `journal/0.wal`.
fn three_commits() -> World {
    let world = World::new(TINY);
    assert!(world.append("a", b"1") && world.append("b", b"2") && world.append("a", b"3"));
    world
}

#[test]
fn replay_restores_what_a_power_loss_took_and_removes_the_journal() {
    let world = three_commits();
    assert_eq!(needs_replay(world.rt.disk(), decode), Ok(false));
    let rt = world.rt.power_loss(LOSE_ALL);
    assert_eq!(needs_replay(rt.disk(), decode), Ok(true));
    let world = World::open(rt);
    assert!(!world.has_journal());
    assert_eq!(world.lose_power().content("a"), b"13");
}

#[test]
fn an_invalid_last_commit_is_a_torn_write() {
    let world = three_commits();
    world
        .rt
        .sim_disk()
        .corrupt("journal/0.wal", 2 * BLOCK + 30, 1);
    let world = world.lose_power();
    assert!(!world.journal.is_corrupt());
    assert_eq!(world.content("b"), b"2");
}

#[test]
fn an_unreadable_commit_before_a_valid_one_is_reported_until_it_is_cleared() {
    let world = three_commits();
    world
        .rt
        .sim_disk()
        .make_unreadable("journal/0.wal", BLOCK, 512);
    let world = world.lose_power().lose_power();
    assert!(world.journal.is_corrupt());
    assert_eq!(world.content("a"), b"13");
    world
        .rt
        .block_on(world.journal.clear_corrupt())
        .expect("no fault");
    assert!(!world.lose_power().journal.is_corrupt());
}

#[test]
fn the_last_commit_of_a_sealed_file_cannot_be_torn() {
    let world = three_commits();
    assert!(world.append("b", b"4") && world.append("a", b"5"));
    world
        .rt
        .sim_disk()
        .corrupt("journal/0.wal", 3 * BLOCK + 30, 1);
    assert!(world.lose_power().journal.is_corrupt());
}

#[test]
fn the_last_commit_cannot_be_torn_once_the_manifest_records_it() {
    let world = three_commits();
    world.rt.advance(Duration::from_secs(30));
    world.journal.set_limit(TINY);
    world.rt.advance(Duration::from_millis(1));
    world
        .rt
        .sim_disk()
        .corrupt("journal/0.wal", 2 * BLOCK + 30, 1);
    assert!(world.lose_power().journal.is_corrupt());
}

#[test]
fn a_missing_journal_file_is_corruption() {
    let world = three_commits();
    world.rt.sim_disk().lose_file("journal/0.wal");
    assert!(world.lose_power().journal.is_corrupt());
}

#[test]
fn a_missing_file_is_reported_once_and_only_for_its_directory() {
    let world = three_commits();
    world.rt.sim_disk().lose_file("b/f");
    let world = world.lose_power().lose_power();
    assert!(!world.journal.is_corrupt());
    assert_eq!(
        ["a", "b", "b"].map(|dir| world.restore(dir)),
        [true, false, true]
    );
    assert!(!world.has_journal());
}

#[test]
fn a_released_run_is_not_replayed_whichever_copies_of_the_manifest_are_lost() {
    for lost in [&[0][..], &[64 << 10], &[0, 64 << 10]] {
        let world = three_commits();
        world.fsync("a");
        world
            .rt
            .block_on(world.journal.release("a"))
            .expect("no fault");
        world
            .rt
            .block_on(world.rt.disk().publish("a/f", "new".into()))
            .expect("space");
        for position in lost {
            world.rt.sim_disk().corrupt(MANIFEST, position + 25, 0);
        }
        let world = world.lose_power();
        assert_eq!(world.content("a"), b"new");
        assert_eq!(world.journal.is_corrupt(), lost.len() == 2);
        assert!(lost.len() == 2 || world.content("b") == b"2");
    }
}

#[test]
fn read_errors_that_pass_lose_no_commit() {
    for count in 1..12 {
        let rt = three_commits().rt.power_loss(LOSE_ALL);
        rt.sim_disk().fail_reads(count);
        while rt.block_on(Journal::open(&rt, decode, &|| {})).is_err() {}
        rt.sim_disk().end_failures();
        assert_eq!(World::open(rt).content("a"), b"13", "{count} errors");
    }
}

#[test]
fn a_failed_commit_retires_the_journal_and_a_new_one_follows() {
    let world = three_commits();
    world.rt.sim_disk().fail_syncs(1);
    assert!(!world.append("a", b"4"));
    world.reclaim();
    assert!(!world.has_journal());
    world.rt.advance(Duration::from_secs(10));
    assert!(!world.append("a", b"5") && world.append("a", b"6"));
    assert_eq!(world.lose_power().content("a"), b"13456");
}

#[test]
fn a_file_that_cannot_be_replayed_keeps_its_entries_and_does_not_block_others() {
    let world = World::new(TINY);
    assert_eq!(
        (0..20).take_while(|_| world.append("b", b"x")).count(),
        16,
        "the journal fills"
    );
    world.reclaim();
    assert!((0..16).all(|_| world.append("a", b"x")));
    let rt = world.rt.power_loss(LOSE_ALL);
    rt.sim_disk().fail_appends(1);
    let world = World::open(rt);
    assert_ne!(world.content("a"), [b'x'; 16]);
    world.journal.set_limit(TINY);
    world.append("b", b"");
    for round in 0..50 {
        assert!(world.append("b", b"y"), "round {round}");
        world.reclaim();
    }
    world.rt.advance(Duration::from_secs(1));
    assert!(world.restore("a"));
    assert_eq!(world.lose_power().content("a"), [b'x'; 16]);
}

#[test]
fn the_journal_grows_with_the_load_up_to_its_limit() {
    let size_after = |pause| {
        let world = World::new(4 << 20);
        for _ in 0..1_500 {
            assert!(world.append("a", b"x"));
            world.rt.advance(pause);
            world.reclaim();
        }
        let files = world.rt.disk().list(DIR).expect("it exists");
        files.iter().map(|file| file.len).sum::<u64>()
    };
    assert!(size_after(Duration::from_secs(1)) <= 1 << 20);
    assert!((3 << 20..=4 << 20).contains(&size_after(Duration::ZERO)));
}

#[test]
fn a_limit_of_zero_removes_the_journal_after_the_fsyncs() {
    let world = three_commits();
    world.journal.set_limit(0);
    assert!(!world.append("a", b"4") && world.has_journal());
    world.reclaim();
    assert!(!world.has_journal());
    assert_eq!(world.lose_power().content("b"), b"2");
}

#[test]
fn a_journal_of_a_newer_version_is_neither_replayed_nor_removed() {
    for address in [0, 1].map(crate::manifest::address) {
        let rt = three_commits().rt.power_loss(LOSE_ALL);
        let newer = address.finish(vec![2; crate::format::HEADER_BYTES + 1]);
        let file = rt.disk().open_direct(MANIFEST).expect("it exists");
        rt.block_on(file.write(address.position, newer))
            .expect("no fault");
        let files =
            || [MANIFEST, "journal/0.wal", "a/f"].map(|it| rt.sim_disk().peek(it, <[u8]>::to_vec));
        let (before, error) = (
            files(),
            highwater_runtime::DiskError::unknown_format(MANIFEST),
        );
        assert_eq!(needs_replay(rt.disk(), decode), Err(error.clone()));
        assert_eq!(
            rt.block_on(Journal::open(&rt, decode, &|| {})).err(),
            Some(error)
        );
        assert!(files() == before);
    }
}
