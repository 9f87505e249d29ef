//! Runs libFuzzer on the target that the environment variable `FUZZ_TARGET` names. `fuzz/run` builds and starts it.

#![no_main]

use cloudlysis_fuzz::{TARGETS, Target};
use std::sync::LazyLock;

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let wanted = std::env::var("FUZZ_TARGET").expect("FUZZ_TARGET names a target");
    let found = TARGETS.iter().find(|(name, _)| *name == wanted);
    found.unwrap_or_else(|| panic!("there is no fuzz target `{wanted}`")).1
});

libfuzzer_sys::fuzz_target!(|data: &[u8]| TARGET(data));
