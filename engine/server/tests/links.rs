//! Links between two clusters.

mod push;
