//! The fuzz target `log`; its decoders are in `src/log.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| highwater_fuzz::run(
    highwater_fuzz::log::DECODERS,
    input
));
