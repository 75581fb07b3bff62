//! The decoders of `inspect`.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| mosaik_fuzz::run("inspect", input));
