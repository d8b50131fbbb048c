//! Gives the engine's third-party dependencies the same Cargo features in every command.
//!
//! Cargo enables only the features that the selected packages need, and compiles all dependents of
//! a crate again for each set. So this crate, which has no code, asks for every feature that
//! any member of the workspace enables, and all engine crates depend on it, most through `types`.
//! `ci/features` names what its `Cargo.toml` lacks.
