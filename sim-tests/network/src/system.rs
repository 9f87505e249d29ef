//! Replaces functions of the C library that neither simulator replaces. The linker prefers these definitions.

#![expect(unsafe_code, reason = "the functions must have the names of the C library")]

/// The process id is the seed of the reconnect jitter, so it must not differ between runs.
#[unsafe(no_mangle)]
extern "C" fn getpid() -> libc::pid_t {
    1
}

/// No scenario cuts the power, so waiting for the disk would only take time.
#[unsafe(no_mangle)]
extern "C" fn fsync(_: libc::c_int) -> libc::c_int {
    0
}

#[unsafe(no_mangle)]
extern "C" fn fdatasync(_: libc::c_int) -> libc::c_int {
    0
}
