//! Nodes on machines of their own that talk over a modelled network.

mod calls;
mod disconnects;
mod handshakes;
mod world;
