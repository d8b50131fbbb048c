//! The fuzz target `kafka`; its decoders are in `src/kafka.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| highwater_fuzz::run(
    highwater_fuzz::kafka::DECODERS,
    input
));
