//! Tests of the file format, of merges, and of the indexer's decisions.

use highwater_log::SegmentInfo;
use highwater_runtime::Disk;
use highwater_sim_runtime::SimDisk;
use highwater_types::{LeaderEpoch, SegmentNo, TopicId};

use super::builder::Builder;
use super::cursor::{Cursor, merge};
use super::*;

/// Matches one key.
struct Exact(String);

impl KeyFilter for Exact {
    fn pattern_count(&self) -> usize {
        1
    }

    fn text(&self, _: usize) -> &[u8] {
        self.0.as_bytes()
    }

    fn prefix(&self, _: usize) -> &[u8] {
        self.0.as_bytes()
    }

    fn compare(&self, _: usize, key: &[u8]) -> KeyMatch {
        if self.may_match(key) {
            KeyMatch::Match
        } else {
            KeyMatch::End
        }
    }

    fn may_match(&self, key: &[u8]) -> bool {
        key == self.0.as_bytes()
    }
}

fn name(range: Range<u64>) -> FileName {
    FileName {
        partition: TopicIdPartition::new(TopicId([7; 16]), 1),
        start: Offset(range.start),
        end: Offset(range.end),
        epoch: LeaderEpoch(2),
        restart_epoch: LeaderEpoch(0),
    }
}

fn encode(name: FileName, key_at: impl Fn(u64) -> String) -> Vec<u8> {
    let mut builder = Builder::new(name.start..name.end, 0);
    for offset in name.start.0..name.end.0 {
        builder.add(key_at(offset).as_bytes(), Offset(offset));
    }
    builder.finish(name)
}

fn disk_with(files: &[(FileName, Vec<u8>)]) -> Disk {
    let disk = Disk::new(SimDisk::new(1));
    disk.create_dir(DIR).expect("the disk works");
    for (name, bytes) in files {
        disk.create(&name.path())
            .and_then(|file| file.append(&[bytes]))
            .expect("the disk works");
    }
    disk
}

fn search(
    disk: &Disk,
    name: FileName,
    key: &str,
    from: u64,
) -> Result<Option<Vec<u64>>, FileError> {
    let found = Cursor::open(disk, name)?.search(&Exact(key.to_owned()), Offset(from))?;
    Ok(found.map(|offsets| offsets.iter().map(|offset| offset.0).collect()))
}

#[test]
fn a_file_has_the_documented_name_and_bytes() {
    let name = name(10..13);
    let text = "07070707070707070707070707070707-1-10-13-2-0.keys";
    assert_eq!(name.path(), format!("key-index/{text}"));
    assert_eq!(FileName::parse(text), Some(name));
    let bytes = encode(name, |offset| format!("a{}", offset % 2));
    assert_eq!(
        bytes[..20],
        *b"\0\x02a0\x02\x01\x02\x01\x011\x01\0\0\0\0\0\0\0\0\x0c"
    );
    assert_eq!((bytes[24], bytes.len()), (1, 29));
}

#[test]
fn a_merged_file_of_several_levels_has_the_offsets_of_every_key() {
    let key_at = |offset: u64| match offset % 5 {
        0 => "frequent".to_owned(),
        _ => format!("{:x<200}", offset % 997),
    };
    let inputs = [name(0..9_000), name(9_000..9_001), name(9_001..25_000)];
    let whole = name(0..25_000);
    let bytes = merge(
        &disk_with(&inputs.map(|input| (input, encode(input, key_at)))),
        &inputs,
        whole,
    )
    .expect("the inputs are intact");
    assert!(bytes[bytes.len() - 5] >= 3, "the tree has three levels");
    let disk = disk_with(&[(whole, bytes)]);
    for from in [0, 9_000, 24_500] {
        let mut expected = BTreeMap::from(["0", "5y", "z"].map(|key| (key.to_owned(), Vec::new())));
        for offset in 0..25_000 {
            expected
                .entry(key_at(offset))
                .or_default()
                .extend((offset >= from).then_some(offset));
        }
        for (key, offsets) in expected {
            assert_eq!(
                search(&disk, whole, &key, from),
                Ok(Some(offsets)),
                "{key} from {from}"
            );
        }
    }
}

#[test]
fn a_long_key_is_found_only_by_its_start_and_a_dense_search_gives_up() {
    let (name, long) = (name(0..1_000), "k".repeat(600));
    let bytes = encode(name, |offset| {
        if offset == 7 {
            long.clone()
        } else {
            "dense".into()
        }
    });
    let disk = disk_with(&[(name, bytes)]);
    assert_eq!(search(&disk, name, &long, 0), Ok(Some(vec![7])));
    assert_eq!(search(&disk, name, "other", 0), Ok(Some(vec![])));
    assert_eq!(search(&disk, name, "dense", 0), Ok(None));
}

#[test]
fn a_truncated_corrupt_or_renamed_file_is_an_error() {
    let own = name(0..40);
    let bytes = encode(own, |offset| format!("key{}", offset % 9));
    let fails = |name, bytes| search(&disk_with(&[(name, bytes)]), name, "key3", 0).is_err();
    assert!(!fails(own, bytes.clone()));
    assert!(fails(name(40..80), bytes.clone()));
    for at in 0..bytes.len() {
        assert!(fails(own, bytes[..at].to_vec()), "truncated at {at}");
        let mut flipped = bytes.clone();
        flipped[at] ^= 1;
        assert!(fails(own, flipped), "flipped at {at}");
    }
}

#[test]
fn merges_keep_the_files_few_and_rewrite_each_byte_a_few_times() {
    let (mut files, mut rewritten) = (FileSet::default(), 0);
    for start in 0..3_000 {
        files.insert(name(start..start + 1), 40_000);
        while let Some(inputs) = files.next_merge(Offset::ZERO) {
            let (start, end) = (inputs[0].start.0, inputs[inputs.len() - 1].end.0);
            rewritten += end - start;
            assert_eq!(
                files.insert(name(start..end), (end - start) * 40_000),
                inputs
            );
        }
        assert!(files.after(Offset::ZERO).count() <= 30, "at {start}");
    }
    assert!(rewritten <= 6 * 3_000, "{rewritten}");
}

#[test]
fn a_gap_is_indexed_unless_it_is_unreadable_and_no_merge_spans_it() {
    let mut files = FileSet::default();
    for range in [0..10, 10..20, 30..40, 40..50] {
        files.insert(name(range), 1);
    }
    assert_eq!(files.next_merge(Offset::ZERO), None);
    assert_eq!(
        files.first_gap(Offset(5), Some),
        Some(Offset(20)..Offset(30))
    );
    files.mark_unreadable(Offset(20)..Offset(35), Default::default());
    assert_eq!(
        files.first_gap(Offset(5), Some),
        Some(Offset(50)..Offset::MAX)
    );
}

#[test]
fn a_tail_is_due_by_its_size_or_after_many_scans() {
    let is_due = |files: &mut FileSet, tail: Range<u64>, bytes| {
        let (start, end) = (Offset(tail.start), Offset(tail.end));
        let segment = SegmentInfo {
            no: SegmentNo(0),
            start: Offset::ZERO,
            end,
            bytes,
            packed_bytes: None,
            retention_bytes: 0,
            awaits_packing: false,
            may_shrink: false,
            created_ms: 0,
            sealed: false,
            broken: false,
        };
        files.is_tail_due(&(start..end), [segment].into_iter(), 1_000)
    };
    let files = &mut FileSet::default();
    assert!(!is_due(files, 0..399, 3_990));
    assert!(is_due(files, 0..400, 4_000));
    files.insert(name(0..800), 1);
    assert!(!is_due(files, 800..810, 8_100));
    assert!(is_due(files, 800..811, 9_100), "one large record");
    files.scanned_len = 16_000;
    assert!(is_due(files, 800..810, 8_100));
}
