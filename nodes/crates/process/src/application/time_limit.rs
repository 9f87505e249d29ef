//! The time limit of native programs. Gas does not bound them, because they charge it themselves.
//!
//! Rust code cannot be interrupted. So a program runs on a thread beside its caller, and the caller stops waiting at the limit.
//! The run fails like any other error of a program: its message becomes a dead letter. The thread runs on until the program
//! returns, and its result is dropped.
//!
//! Limit: while `OVERDUE_MAX` runs of a program are overdue, its next runs fail at once.

use cloudlysis_core::STACK_BYTES;
use cloudlysis_core::program::{Gas, Inputs, Natives, Program, ProgramError};
use serde_json::Value;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

pub const DEFAULT_MS: u64 = 5_000;
const OVERDUE_MAX: usize = 2;
/// The limit is waited for in this many parts. So a process that was suspended loses only one part.
const WAITS: u32 = 20;

static LIMIT_MS: AtomicU64 = AtomicU64::new(DEFAULT_MS);

type Job = Box<dyn FnOnce() + Send>;

thread_local! {
    /// The idle thread that runs the programs of this one. It ends when its sender is dropped.
    static WORKER: Cell<Option<Sender<Job>>> = const { Cell::new(None) };
}

/// Sets the limit for all native programs of this process.
pub fn set_limit_ms(ms: u64) {
    LIMIT_MS.store(ms, Ordering::Relaxed);
}

/// The same programs, each with the time limit.
pub(super) fn apply(natives: &Natives) -> Natives {
    let programs = natives.names().filter_map(|name| Some((name, natives.get(name)?)));
    programs.fold(Natives::default(), |limited, (name, program)| limited.with(name, Limited::new(program)))
}

#[derive(Debug)]
struct Limited {
    program: Arc<dyn Program>,
    /// Each overdue run keeps its entry alive until it returns.
    overdue: Mutex<Vec<Weak<()>>>,
}

impl Limited {
    const fn new(program: Arc<dyn Program>) -> Self {
        Self { program, overdue: Mutex::new(Vec::new()) }
    }

    fn overdue_runs(&self) -> usize {
        let mut overdue = self.overdue.lock().unwrap_or_else(PoisonError::into_inner);
        overdue.retain(|run| run.strong_count() > 0);
        overdue.len()
    }

    fn run_within(&self, limit_ms: u64, inputs: &Inputs<'_>, gas: &mut Gas) -> Result<Value, ProgramError> {
        if self.overdue_runs() >= OVERDUE_MAX {
            let detail = format!(
                "{OVERDUE_MAX} earlier runs have not returned: correct the program, and restart the node"
            );
            return Err(ProgramError::OutOfTime { detail });
        }

        let running = Arc::new(());
        let run = Arc::downgrade(&running);
        let (reply, result) = mpsc::channel();
        let program = Arc::clone(&self.program);
        let owned = Vec::from_iter(inputs.iter().map(|(name, value)| (*name, (*value).clone())));
        let mut own_gas = *gas;
        let job = Box::new(move || {
            let inputs = Vec::from_iter(owned.iter().map(|(name, value)| (*name, value)));
            let outcome = catch_unwind(AssertUnwindSafe(|| program.run(&inputs, &mut own_gas)));
            drop(running);
            // Nobody waits for an overdue run.
            drop(reply.send((outcome, own_gas)));
        });

        let worker = WORKER.take().unwrap_or_else(start_worker);
        worker.send(job).expect("a worker runs until its sender is dropped");
        let Some((outcome, gas_left)) = wait(&result, Duration::from_millis(limit_ms)) else {
            self.overdue.lock().unwrap_or_else(PoisonError::into_inner).push(run);
            let detail = format!("the program has not returned after {limit_ms} ms (`native_timeout_ms`)");
            return Err(ProgramError::OutOfTime { detail });
        };

        WORKER.set(Some(worker));
        *gas = gas_left;
        outcome.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

impl Program for Limited {
    fn run(&self, inputs: &Inputs<'_>, gas: &mut Gas) -> Result<Value, ProgramError> {
        self.run_within(LIMIT_MS.load(Ordering::Relaxed), inputs, gas)
    }

    fn accepts_lost_body(&self, event: &Value) -> bool {
        self.program.accepts_lost_body(event)
    }
}

fn start_worker() -> Sender<Job> {
    let (jobs, queue) = mpsc::channel::<Job>();
    let worker = thread::Builder::new().name("native".into()).stack_size(STACK_BYTES);
    worker.spawn(move || queue.into_iter().for_each(|job| job())).expect("a thread can be started");
    jobs
}

fn wait<T>(result: &Receiver<T>, limit: Duration) -> Option<T> {
    for _ in 0..WAITS {
        match result.recv_timeout(limit / WAITS) {
            Ok(value) => return Some(value),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;
    use std::sync::RwLock;

    /// Returns its input. It waits for the lock if that is "wait", and panics if it is "panic".
    #[derive(Debug, Default)]
    struct Echo(RwLock<()>);

    impl Program for Echo {
        fn run(&self, inputs: &Inputs<'_>, gas: &mut Gas) -> Result<Value, ProgramError> {
            let (_, input) = inputs[0];
            gas.charge(7)?;
            assert_ne!(input, "panic");
            if input == "wait" {
                drop(self.0.read());
            }
            Ok(input.clone())
        }
    }

    fn run(program: &Limited, limit_ms: u64, input: &str) -> Result<(Value, u64), ProgramError> {
        let mut gas = Gas::new(10);
        let output = program.run_within(limit_ms, &[("event", &json!(input))], &mut gas)?;
        Ok((output, gas.used()))
    }

    #[test]
    fn a_run_that_does_not_return_fails_and_others_continue() {
        const HOUR_MS: u64 = 3_600_000;
        let echo = Arc::new(Echo::default());
        let program = Limited::new(echo.clone());
        let blocked = echo.0.write().expect("a lock");

        for _ in 0..OVERDUE_MAX {
            assert_eq!(run(&program, HOUR_MS, "a"), Ok((json!("a"), 7)));
            let error = run(&program, 20, "wait").expect_err("it waits");
            assert!(error.to_string().contains("after 20 ms"), "{error}");
        }
        let error = run(&program, HOUR_MS, "a").expect_err("too many are overdue");
        assert!(error.to_string().contains("2 earlier runs"), "{error}");

        drop(blocked);
        while program.overdue_runs() > 0 {
            thread::yield_now();
        }
        assert_eq!(run(&program, HOUR_MS, "wait"), Ok((json!("wait"), 7)));
    }

    #[test]
    #[should_panic(expected = "panic")]
    fn a_panic_reaches_the_caller() {
        drop(run(&Limited::new(Arc::new(Echo::default())), 3_600_000, "panic"));
    }
}
