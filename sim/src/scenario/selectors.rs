//! Parses the keys of an `[[at]]` table that select a file to corrupt or a mark to wait for.

use super::fields::Fields;
use crate::corruption::FileCorruption;
use crate::plan::{DiskChange, Fault, MarkFault};

/// Parses `file` and the keys that go with it; `None` if there is no `file`.
pub(super) fn file_corruption(fields: &Fields<'_>) -> Result<Option<FileCorruption>, String> {
    let Some(file) = fields.text("file")? else {
        return Ok(None);
    };
    Ok(Some(FileCorruption {
        file,
        newest: fields.flag("newest")?.unwrap_or(false),
        pick: fields.number("pick")?.unwrap_or(0),
        from_end: fields.number("from_end")?.unwrap_or(0),
        unreadable: fields.flag("unreadable")?.unwrap_or(false),
    }))
}

/// Parses what a restart of all brokers does to one disk. `age_key` gives the age of an old copy.
pub(super) fn disk_change(
    fields: &Fields<'_>,
    age_key: &'static str,
    default: DiskChange,
) -> Result<DiskChange, String> {
    match (fields.time(age_key)?, file_corruption(fields)?) {
        (Some(_), Some(_)) => Err(format!("a step cannot have both {age_key} and file")),
        (Some(age), None) => Ok(DiskChange::OldCopy(age)),
        (None, file) => Ok(file.map_or(default, DiskChange::File)),
    }
}

/// Makes `fault` wait for a mark, if the table has the key `mark`.
pub(super) fn at_mark(fields: &Fields<'_>, fault: Fault) -> Result<Fault, String> {
    let Some(mark) = fields.text("mark")? else {
        return Ok(fault);
    };
    if !fault.is_io_error() && !matches!(fault, Fault::Kill { .. } | Fault::Power { .. }) {
        return Err("only kill, power-loss and the fail-* faults can have a mark".to_owned());
    }
    Ok(Fault::AtMark(MarkFault {
        mark: (mark != "*").then_some(mark),
        skip: fields.number("skip")?.unwrap_or(0),
        fault: Box::new(fault),
    }))
}
