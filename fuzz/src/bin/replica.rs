//! See the module of the same name.

#![no_main]

libfuzzer_sys::fuzz_target!(init: quorate_fuzz::replica::check_reach(), |data: &[u8]| quorate_fuzz::replica::run(data));
