//! Stops an import or an export that would leave out state which the original has.

use highwater_types::Omission;

use crate::{Observer, ToolError};

/// Fails with `omissions` unless there are none, or the user has accepted them with `--force`.
pub(crate) fn accept(
    omissions: &[Omission],
    is_forced: bool,
    observer: &dyn Observer,
) -> Result<(), ToolError> {
    if is_forced || omissions.is_empty() {
        (omissions.iter()).for_each(|it| observer.note(&format!("left out {it}")));
        return Ok(());
    }
    let lines = String::from_iter(omissions.iter().map(|it| format!("\n  {it}")));
    Err(ToolError::failed(format!(
        "the copy would lack:{lines}\nAdd --force to go on without these."
    )))
}
