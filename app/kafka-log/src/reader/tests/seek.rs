//! Lookups through right and wrong indexes.

use super::*;

#[test]
fn a_seek_finds_every_offset_and_timestamp() {
    let fixture = indexed();
    assert_eq!(fixture.faults(), []);
    assert_seeks(&fixture, 1, "right indexes");
}

#[test]
fn a_seek_does_not_read_what_the_indexes_skip() {
    let fixture = indexed();
    for base in [0, 20, 40] {
        let mut log = fs::read(fixture.path(&name(base, "log"))).expect("the segment");
        log[8] = 0x80;
        fixture.write(&name(base, "log"), &log);
    }
    assert_eq!(fixture.offsets(), []);
    let log = fixture.open();
    for start in [
        Start::Offset(Offset(56)),
        Start::Timestamp(timestamp_at(56)),
    ] {
        let mut reader = log.seek(start);
        let batch = reader.next_batch().expect("it is readable");
        assert_eq!(batch.map(|batch| batch.base_offset()), Some(Offset(56)));
        assert_eq!(reader.faults().listed(), []);
    }
}

#[test]
fn a_wrong_index_is_reported_at_its_first_wrong_entry_and_loses_no_record() {
    let cases: [(&str, fn(&mut Vec<u8>), Option<u64>); 9] = [
        ("index", |index| index.truncate(16), None),
        ("index", |index| index.extend([0; 8000]), None),
        ("index", |index| index.truncate(21), Some(16)),
        ("index", |index| index[31] ^= 1, Some(24)),
        ("index", |index| index.copy_within(76..80, 12), Some(8)),
        ("index", |index| index[40..48].fill(0), Some(40)),
        ("timeindex", |index| index.truncate(12), None),
        ("timeindex", |index| index[7] -= 20, Some(0)),
        ("timeindex", |index| index[11] = 19, Some(0)),
    ];
    for (number, (extension, change, position)) in cases.into_iter().enumerate() {
        let (fixture, file) = (indexed(), name(20, extension));
        let mut index = fs::read(fixture.path(&file)).expect("the index");
        change(&mut index);
        fixture.write(&file, &index);
        let fault = position.map(|position| (position, FaultKind::Index, FaultClass::Index));
        assert_eq!(fixture.faults(), fault.as_slice(), "case {number}");
        assert_seeks(&fixture, 1, &format!("case {number}"));
    }
}
