//! Runs the contract of each runtime trait on both runtimes.

mod disk;
mod kv;
mod net;
mod objects;
mod runtime;
