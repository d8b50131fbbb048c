//! Fuzzes the files of the key index.

use highwater_record::crc;
use highwater_runtime::Disk;
use highwater_types::Offset;

use super::cursor::merge;
use super::format::{DIR, Encoder, FOOTER_BYTES, FileName, Pointer};

/// Corrects the checksums of a key index file, and rewrites it by a merge on the empty `disk`.
pub fn key_index(disk: &Disk, input: &[u8]) -> bool {
    let _ = str::from_utf8(input).map(FileName::parse);
    let (name, mut content) = (name(), input.to_vec());
    let Some(footer_at) = content.len().checked_sub(FOOTER_BYTES) else {
        return false;
    };
    // A pointer follows its length in a node, or starts the footer.
    for at in (1..=footer_at).filter(|at| input[at - 1] == 12 || *at == footer_at) {
        let pointer = Pointer::decode(&content[at..at + 12]).expect("12 bytes");
        let start = pointer.position as usize;
        if let Some(crc) = content
            .get(start..start + pointer.len as usize)
            .map(crc::crc32c)
        {
            content[at + 8..at + 12].copy_from_slice(&crc.to_be_bytes());
        }
    }
    let (fields, crc) = content[footer_at..]
        .split_last_chunk_mut()
        .expect("a footer");
    *crc = name.footer_crc(fields);
    disk.create_dir(DIR).expect("the disk is empty");
    let rewrite = |content: &[u8]| {
        let _ = disk.remove(&name.path());
        disk.create(&name.path())
            .and_then(|file| file.append(&[content]))
            .expect("the disk works");
        merge(disk, &[name], name)
    };
    rewrite(&content)
        .inspect(|merged| assert_eq!(rewrite(merged).err(), None))
        .is_ok()
}

/// Returns a key index file with `key_count` keys.
pub fn key_index_sample(key_count: u8) -> Vec<u8> {
    let mut encoder = Encoder::new(name());
    for key in 0..key_count {
        encoder.push(
            &[key; 100],
            &[100, 400].map(|base| Offset(base + u64::from(key))),
        );
    }
    encoder.finish()
}

fn name() -> FileName {
    FileName::parse("7-0-100-1000-0-0.keys").expect("a valid name")
}
