//! The fuzz target `peer`; its decoders are in `src/peer.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| highwater_fuzz::run(
    highwater_fuzz::peer::DECODERS,
    input
));
