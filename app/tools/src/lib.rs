//! The offline tools: import, export, restore, and reading, comparing and repairing data directories.
//!
//! They need no broker and print nothing: results are returned, and progress goes to an
//! [`Observer`].

pub mod backup;
pub mod diff;
pub mod directory;
mod error;
pub mod export;
pub mod import;
pub mod logs;
pub mod mosquitto;
mod observer;
pub mod omissions;
pub mod recover;
pub mod repair;
pub mod sealed;
mod staging;
pub mod stored;
pub mod verify;

pub use error::{ToolError, ToolErrorKind};
pub use observer::Observer;
