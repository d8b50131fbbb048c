//! The fuzz target `mqtt`; its decoders are in `src/mqtt.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| highwater_fuzz::run(
    highwater_fuzz::mqtt::DECODERS,
    input
));
