//! libFuzzer's entry point. The environment variable `FUZZ_TARGET` selects the target.

#![no_main]

use std::sync::LazyLock;

static TARGET: LazyLock<quorate_fuzz::Target> = LazyLock::new(|| {
    let name = std::env::var("FUZZ_TARGET").unwrap_or_default();
    let target = quorate_fuzz::TARGETS.iter().find(|(known, _)| *known == name);
    target.expect("FUZZ_TARGET names a target").1
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| TARGET(data));
