//! The memory and the processor time of this process, as the operating system reports them.

use rustix::time::{ClockId, clock_gettime};
use std::time::{Duration, Instant};

/// The load is the mean over at least this time, unless the monitor is younger.
const WINDOW_MIN: Duration = Duration::from_secs(1);

/// The resident memory in bytes. `None` on a system without `/proc`.
pub(super) fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    let kibibytes: u64 = line.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kibibytes * 1024)
}

/// The processor time that the process had used at one moment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    at: Instant,
    used: Duration,
}

impl Sample {
    pub(super) fn now() -> Self {
        let used = Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap_or_default();
        Self { at: Instant::now(), used }
    }
}

/// Measures the load between requests, so an idle server needs no timer for it.
#[derive(Debug)]
pub(super) struct Load {
    window_start: Sample,
    /// The load in the last complete window.
    percent: Option<f64>,
}

impl Load {
    pub(super) const fn since(window_start: Sample) -> Self {
        Self { window_start, percent: None }
    }

    /// The load in percent of one core, with one decimal.
    pub(super) fn percent(&mut self, now: Sample) -> f64 {
        let window = now.at.saturating_duration_since(self.window_start.at);
        let used = now.used.saturating_sub(self.window_start.used);
        let share = if window.is_zero() { 0.0 } else { used.div_duration_f64(window) };
        let percent = (share * 1000.0).round() / 10.0;

        if window >= WINDOW_MIN {
            self.window_start = now;
            self.percent = Some(percent);
        }
        self.percent.unwrap_or(percent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_load_is_that_of_the_last_complete_window() {
        let start = Instant::now();
        let sample = |at_ms, used_ms| Sample {
            at: start + Duration::from_millis(at_ms),
            used: Duration::from_millis(used_ms),
        };

        let mut load = Load::since(sample(0, 50));
        let samples = [(0, 50), (100, 60), (2000, 1050), (2001, 1051), (5000, 1051), (6000, 2551)];
        let percents = samples.map(|(at_ms, used_ms)| load.percent(sample(at_ms, used_ms)));
        assert_eq!(percents, [0.0, 10.0, 50.0, 50.0, 0.0, 150.0]);
    }
}
