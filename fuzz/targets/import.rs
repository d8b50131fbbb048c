//! The fuzz target `import`; its decoders are in `src/import.rs`.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| highwater_fuzz::run(
    highwater_fuzz::import::DECODERS,
    input
));
