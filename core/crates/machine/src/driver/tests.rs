//! Tests of the driver's turn. They use a small machine whose inputs say directly what it must do.

use super::{Checks, Driver};
use crate::cx::{Cx, Machine, Tick};
use crate::drain::registry::marks;
use crate::driver::registry::{faults, invariants};
use crate::halt::{Halt, StoreError};
use crate::invariant;
use crate::invariants::Invariant;
use crate::store::{ReadTxn, Table};
use crate::testkit::{Committed, Harness, MemoryStore, MutationTests, injected_faults, test_mutations};
use crate::time::{Mono, Now};
use std::ops::ControlFlow;

pub(crate) const MUTATION_TESTS: MutationTests =
    &[(faults::DRIVER_RELEASE_BEFORE_COMMIT, outputs_of_a_failed_commit_are_never_released)];

#[test]
fn every_injected_fault_of_the_driver_is_noticed() {
    test_mutations(MUTATION_TESTS);
}

/// A machine that writes rows, emits strings and sets a timer.
#[derive(Clone, PartialEq, Debug)]
struct TestMachine {
    /// The number of rows in its table, as counted in memory.
    row_count: u64,
    timer: Option<Mono>,
}

#[derive(Clone, Debug)]
enum Input {
    /// Writes a row with this key, and emits the key with the number of rows that the step can read.
    Write(&'static str),
    /// Emits the string and writes nothing.
    Emit(&'static str),
    /// Emits the string, and adds the inputs as follow-ups.
    EmitThen(&'static str, Vec<Self>),
    /// Causes a chain of this many follow-ups.
    Chain(usize),
    /// Counts a row without writing it, so that memory and table differ.
    Miscount,
    /// Requests a tick at this time.
    SetTimer {
        at_ms: u64,
    },
    /// Halts the machine with an I/O error.
    Fail,
    Tick(Tick),
}

impl From<Tick> for Input {
    fn from(tick: Tick) -> Self {
        Self::Tick(tick)
    }
}

fn count_rows(txn: &dyn ReadTxn) -> Result<u64, StoreError> {
    let mut row_count = 0;
    txn.scan(Table::View, b"", &mut |_, _| {
        row_count += 1;
        ControlFlow::Continue(())
    })?;
    Ok(row_count)
}

impl Machine for TestMachine {
    type Config = ();
    type Input = Input;
    type Output = String;
    type Timer = ();
    type Durable = u64;

    fn recover((): (), _: u64, txn: &dyn ReadTxn) -> Result<Self, Halt> {
        Ok(Self { row_count: count_rows(txn)?, timer: None })
    }

    fn handle(&mut self, now: Now, input: Input, cx: &mut Cx<'_, Input, String>) -> Result<(), Halt> {
        match input {
            Input::Write(key) => {
                cx.put(Table::View, key.as_bytes(), b"");
                self.row_count += 1;
                cx.emit(format!("{key} after {}", count_rows(cx.txn())?));
            }
            Input::Emit(text) => cx.emit(text.to_owned()),
            Input::EmitThen(name, inputs) => {
                cx.emit(name.to_owned());
                inputs.into_iter().for_each(|input| cx.then(input));
            }
            Input::Chain(0) => {}
            Input::Chain(times) => cx.then(Input::Chain(times - 1)),
            Input::Miscount => self.row_count += 1,
            Input::SetTimer { at_ms } => self.timer = Some(Mono::ZERO.plus_ms(at_ms)),
            Input::Fail => return Err(StoreError::Io.into()),
            Input::Tick(Tick) => {
                cx.mark(marks::DRAIN_FORCED);
                self.timer = self.timer.filter(|at| *at > now.mono);
                cx.emit("tick".into());
            }
        }
        Ok(())
    }

    fn deadline(&self) -> Option<(Mono, ())> {
        self.timer.map(|at| (at, ()))
    }

    fn durable(&self) -> u64 {
        self.row_count
    }

    fn check(&self, txn: &dyn ReadTxn) -> Result<(), Halt> {
        let rows = count_rows(txn)?;
        invariant!(rows == self.row_count, invariants::DRV_2, "{rows} rows, {} counted", self.row_count);
        Ok(())
    }
}

use Input::{Chain, Emit, EmitThen, Fail, Miscount, SetTimer, Write};

fn harness() -> Harness<TestMachine> {
    Harness::new(())
}

fn broken_invariant(halt: &Halt) -> Option<Invariant> {
    if let Halt::Broken(broken) = halt { Some(broken.invariant) } else { None }
}

#[test]
fn outputs_are_released_in_the_order_in_which_they_were_emitted() {
    let mut harness = harness();
    assert_eq!(harness.turn([Emit("a"), Write("b"), Emit("c")]), ["a", "b after 0", "c"]);
}

#[test]
fn outputs_of_a_failed_commit_are_never_released() {
    for committed in [Committed::Yes, Committed::No] {
        let mut harness = harness();
        assert_eq!(harness.turn_without_response(committed, [Emit("a"), Write("b")]), [""; 0]);
        let row_count = u64::from(committed == Committed::Yes);
        assert_eq!(harness.machine().row_count, row_count, "recovery reads what was stored");
    }
}

#[test]
fn a_store_error_before_the_commit_stores_and_releases_nothing() {
    for error in [StoreError::Full, StoreError::Io] {
        let mut harness = harness();
        harness.store.fail_apply = Some(error);
        assert_eq!(harness.try_turn([Emit("a"), Write("b")]), Err(error.into()));
        assert_eq!(harness.store.table(Table::View).count(), 0);

        let mut harness = self::harness();
        harness.store.fail_begin = Some(error);
        assert_eq!(harness.try_turn([Emit("a")]), Err(error.into()));
    }
}

#[test]
fn a_halt_discards_the_writes_of_the_whole_turn() {
    let mut harness = harness();
    assert_eq!(harness.try_turn([Write("a"), Fail]), Err(StoreError::Io.into()));
    assert_eq!(harness.store.table(Table::View).count(), 0);
}

#[test]
#[should_panic(expected = "recover a new one")]
fn a_driver_is_poisoned_by_a_failed_commit() {
    let mut harness = harness();
    harness.store.fail_commit = Some(Committed::Yes);
    harness.try_turn([Write("a")]).expect_err("the result of the commit is unknown");
    harness.turn([]);
}

#[test]
#[should_panic(expected = "recover a new one")]
fn a_driver_is_poisoned_by_a_transaction_that_cannot_begin() {
    let mut harness = harness();
    harness.store.fail_begin = Some(StoreError::Io);
    harness.try_turn([]).expect_err("the transaction cannot begin");
    harness.store.fail_begin = None;
    harness.turn([]);
}

#[test]
#[should_panic(expected = "recover a new one")]
fn a_driver_is_poisoned_by_a_machine_that_halts() {
    let mut harness = harness();
    harness.try_turn([Fail]).expect_err("halted");
    harness.turn([]);
}

#[test]
fn a_turn_commits_once_and_only_if_it_wrote_something() {
    let mut harness = harness();
    let before = harness.store.commits;
    harness.turn([Emit("a"), Chain(3), SetTimer { at_ms: 0 }]);
    assert_eq!(harness.store.commits, before);
    harness.turn([Write("a"), Write("b"), EmitThen("c", vec![Write("d")])]);
    assert_eq!(harness.store.commits, before + 1);
}

#[test]
fn a_step_reads_the_writes_of_earlier_steps_but_not_its_own() {
    let mut harness = harness();
    let outputs = harness.turn([Write("a"), EmitThen("list", vec![Write("b"), Write("c")]), Write("d")]);
    assert_eq!(outputs, ["a after 0", "list", "b after 1", "c after 2", "d after 3"]);
}

#[test]
fn follow_ups_are_handled_in_order_and_before_the_next_input() {
    let mut harness = harness();
    let nested = vec![EmitThen("a1", vec![Emit("a11"), Emit("a12")]), Emit("a2")];
    let outputs = harness.turn([EmitThen("a", nested), Emit("b")]);
    assert_eq!(outputs, ["a", "a1", "a2", "a11", "a12", "b"]);
}

#[test]
fn too_many_follow_ups_halt_the_turn_and_store_nothing() {
    let mut harness = harness();
    let steps_max = <TestMachine as Machine>::CASCADE_STEPS_MAX - 1;
    harness.turn([Chain(steps_max), Chain(steps_max)]);
    let halt = harness.try_turn([Write("a"), Chain(steps_max + 1)]).expect_err("too long");
    assert_eq!(broken_invariant(&halt), Some(invariants::DRV_3));
    assert_eq!(harness.store.table(Table::View).count(), 0);
}

#[test]
fn a_tick_comes_once_after_the_inputs_and_only_when_it_is_due() {
    let mut harness = harness();
    assert_eq!(harness.turn([]), [""; 0], "no timer is set");
    assert_eq!(harness.turn([SetTimer { at_ms: 5 }]), [""; 0]);
    harness.advance_without_waking(4);
    assert_eq!(harness.turn([Emit("a")]), ["a"], "too early");
    harness.advance_without_waking(1);
    assert_eq!(harness.turn([Emit("a")]), ["a", "tick"]);
    assert_eq!(harness.turn([]), [""; 0], "the timer has already fired");
    assert_eq!(
        harness.turn([SetTimer { at_ms: 0 }]),
        ["tick"],
        "a timer in the past fires in the turn that sets it"
    );
}

#[test]
fn every_restart_increases_the_incarnation() {
    let mut harness = harness();
    assert_eq!(harness.incarnation(), 1);
    harness.crash();
    assert_eq!(harness.incarnation(), 2);
    harness.turn_without_response(Committed::No, [Write("a")]);
    assert_eq!(harness.incarnation(), 3);
}

#[test]
fn recovery_fails_if_the_result_of_its_commit_is_unknown() {
    let recover = |store: &mut MemoryStore| {
        Driver::<TestMachine>::recover((), store, Checks::EveryTurn, injected_faults())
    };
    let mut store = MemoryStore { fail_commit: Some(Committed::Yes), ..MemoryStore::default() };
    assert_eq!(
        recover(&mut store).expect_err("the result of the commit is unknown"),
        StoreError::CommitUnknown.into()
    );
    assert_eq!(
        recover(&mut store).expect("recovers").incarnation(),
        2,
        "the failed start used incarnation 1"
    );
}

#[test]
fn a_corrupt_incarnation_halts_recovery_and_is_not_overwritten() {
    let mut store = MemoryStore::default();
    store.rows.insert((Table::Meta, b"incarnation".to_vec()), b"one".to_vec());
    let halt = Driver::<TestMachine>::recover((), &mut store, Checks::EveryTurn, injected_faults())
        .expect_err("corrupt");
    assert!(matches!(halt, Halt::Corrupt { table: Table::Meta, .. }), "{halt}");
    assert_eq!(store.row(Table::Meta, b"incarnation"), Some(&b"one"[..]));
}

#[test]
fn turns_are_numbered_from_one() {
    let mut store = MemoryStore::default();
    let mut driver = Driver::<TestMachine>::recover((), &mut store, Checks::EveryTurn, injected_faults())
        .expect("recovers");
    let mut turn = || driver.turn(&mut store, Now::default(), []).expect("a turn").turn();
    assert_eq!((turn(), turn()), (1, 2));
}

#[test]
fn with_checks_on_a_mismatch_of_memory_and_table_prevents_the_commit() {
    let mut store = MemoryStore::default();
    let mut driver = Driver::<TestMachine>::recover((), &mut store, Checks::EveryTurn, injected_faults())
        .expect("recovers");
    let halt = driver.turn(&mut store, Now::default(), [Write("a"), Miscount]).expect_err("the check fails");
    assert_eq!(broken_invariant(&halt), Some(invariants::DRV_2));
    assert!(!halt.is_recoverable());
    assert_eq!(store.table(Table::View).count(), 0);

    let mut store = MemoryStore::default();
    let mut driver =
        Driver::<TestMachine>::recover((), &mut store, Checks::InHandlersOnly, injected_faults())
            .expect("recovers");
    assert!(driver.turn(&mut store, Now::default(), [Miscount]).is_ok());
}

#[test]
fn counts_of_marks_add_up_across_restarts() {
    let mut harness = harness();
    harness.turn([Tick.into(), Tick.into()]);
    assert_eq!(harness.mark_count(marks::DRAIN_FORCED), 2);
    harness.crash();
    harness.turn([Tick.into()]);
    assert_eq!(harness.mark_count(marks::DRAIN_FORCED), 3, "counts from before the crash are kept");
}

/// A machine that never stores its counter, and whose `check` does not notice that.
#[derive(Clone, PartialEq, Debug)]
struct UnsavedCounter(u64);

impl Machine for UnsavedCounter {
    type Config = ();
    type Input = Tick;
    type Output = ();
    type Timer = ();
    type Durable = u64;

    fn recover((): (), _: u64, _: &dyn ReadTxn) -> Result<Self, Halt> {
        Ok(Self(0))
    }

    fn handle(&mut self, _: Now, Tick: Tick, _: &mut Cx<'_, Tick, ()>) -> Result<(), Halt> {
        self.0 += 1;
        Ok(())
    }

    fn deadline(&self) -> Option<(Mono, ())> {
        (self.0 == 0).then_some((Mono::ZERO, ()))
    }

    fn durable(&self) -> u64 {
        self.0
    }

    fn check(&self, _: &dyn ReadTxn) -> Result<(), Halt> {
        Ok(())
    }
}

#[test]
#[should_panic(expected = "INV-DRV-2")]
fn the_test_harness_detects_state_that_a_restart_would_lose() {
    Harness::<UnsavedCounter>::new(()).turn([]);
}
