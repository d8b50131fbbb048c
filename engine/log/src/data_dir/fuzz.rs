//! Fuzzes the small files of the data directory.

use super::checkpoint_file::{self, Read};
use super::{identity, incarnations, possible_loss};

pub(crate) fn small_file(content: &[u8]) -> bool {
    if let Read::Good(found) = checkpoint_file::decode(content) {
        let logs = found.iter().map(|(id, log)| (id.topic, id.partition, *log));
        let again = checkpoint_file::decode(&checkpoint_file::encode(logs));
        assert_eq!(again, Read::Good(found));
        return true;
    }
    if let Ok(found) = identity::decode(content, highwater_types::LevelRange::RELEASED) {
        assert_eq!(identity::encode(&found), content);
        return true;
    }
    let (starts, losses) = (
        incarnations::decode(content),
        possible_loss::decode(content),
    );
    assert_eq!(incarnations::decode(&incarnations::encode(&starts)), starts);
    assert_eq!(
        possible_loss::decode(&possible_loss::encode(&losses)),
        losses
    );
    !starts.is_empty() || !losses.is_empty()
}
