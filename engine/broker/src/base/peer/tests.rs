//! Tests of peer connections between nodes on separate machines of a modelled network.

mod calls;
mod disconnects;
mod handshakes;
mod world;
