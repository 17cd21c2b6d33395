//! Fuzzes the write-ahead log reader. The input is the content of one segment file.
#![no_main]

#[path = "../src/continued.rs"]
mod continued;

libfuzzer_sys::fuzz_target!(|segment: &[u8]| continued::open_and_continue(segment.to_vec()));
