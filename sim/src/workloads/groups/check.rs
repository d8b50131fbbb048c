//! The final checks of committed offsets.

pub(crate) mod commits;
pub(crate) mod groups;
