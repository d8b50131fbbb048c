//! The fuzz target `schema`; its decoders are in `src/schema.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| highwater_fuzz::run(
    highwater_fuzz::schema::DECODERS,
    input
));
