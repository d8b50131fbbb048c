//! A binary encoding for Highwater's own messages: fields in order, without names or padding.
//! `docs/format/peer.md` specifies it.
//!
//! [`encoded!`] declares a struct together with its encoding, and [`tagged!`] encodes an enum.
//! Stored formats with a layout of their own read it with the methods of [`Input`].

#![forbid(unsafe_code)]

mod collections;
mod field;
mod input;
mod level_types;
mod link_types;
mod macros;
mod output;
mod remote_types;
mod share_types;
mod types;

pub use field::Field;
pub use input::{BadReason, DecodeError, Input};
pub use output::Output;
