//! The fuzz target `state`; its decoders are in `src/state.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| highwater_fuzz::run(
    highwater_fuzz::state::DECODERS,
    input
));
