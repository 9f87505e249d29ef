//! Replaces the clocks and the random numbers of the C library, which turmoil does not control. The standard library, `uuid`
//! and `rand` use them.
//!
//! Limit: only the thread of the simulation is affected. Other threads ask the kernel.

#![expect(unsafe_code, reason = "the functions must have the names and signatures of the C library")]

use cloudlysis_io_sim::rng::Rng;
use libc::{c_int, c_uint, clockid_t, timespec};
use std::cell::{Cell, RefCell};
use std::time::Duration;

/// All clocks begin at 2030-01-01T00:00:00Z, so the log shows the time since the start.
const START: Duration = Duration::from_secs(1_893_456_000);

thread_local! {
    static NOW: Cell<Option<Duration>> = const { Cell::new(None) };
    static RNG: RefCell<Option<Rng>> = const { RefCell::new(None) };
}

pub(crate) fn set_time(elapsed: Duration) {
    NOW.set(Some(START + elapsed));
}

pub(crate) fn set_seed(seed: u64) {
    RNG.set(Some(Rng::new(seed).fork("getrandom")));
}

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: clockid_t, time: *mut timespec) -> c_int {
    // SAFETY: the caller provides room for one `timespec`.
    unsafe {
        let Some(now) = NOW.get() else {
            return libc::syscall(libc::SYS_clock_gettime, clock, time) as c_int;
        };
        time.write(timespec { tv_sec: now.as_secs().cast_signed(), tv_nsec: now.subsec_nanos().into() });
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut u8, length: usize, flags: c_uint) -> isize {
    // SAFETY: the caller provides room for `length` bytes.
    RNG.with_borrow_mut(|rng| unsafe {
        let Some(rng) = rng else {
            return libc::syscall(libc::SYS_getrandom, buffer, length, flags) as isize;
        };
        (0..length).for_each(|index| buffer.add(index).write(rng.next_u64() as u8));
        length.cast_signed()
    })
}
