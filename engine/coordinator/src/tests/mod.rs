//! Scripts that drive a coordinator and a log that keeps its records.

mod joins;
mod limits;
mod persistence;
mod random;
mod world;
