//! Findings: wrong results that do not end their world, sorted into kinds by their causes.
//!
//! A violation ends a world, because its oracles can no longer follow the machines. After a wrong amount they still can.
//! [`EXPECTED`](crate::exemptions::EXPECTED) lists the kinds that the product still has, and any other
//! kind is a failure.

use cloudlysis_core::Invariant;
use cloudlysis_core::registry::invariants;
use std::fmt;

macro_rules! kinds {
    ($($kind:ident = $name:literal, $invariant:ident, $sentence:literal;)*) => {
        cloudlysis_machine::named_enum! {
            pub enum Kind {
                $(#[doc = $sentence] $kind = $name,)*
            }
        }

        impl Kind {
            pub const fn sentence(self) -> &'static str {
                match self { $(Self::$kind => $sentence,)* }
            }

            pub const fn invariant(self) -> Invariant {
                match self { $(Self::$kind => invariants::$invariant,)* }
            }
        }
    };
}

kinds! {
    MigratedMeaning = "migrated-meaning", DEP_8, "a migrated instance reads its state with another meaning";
    MigratedName = "migrated-name", DEP_8, "a migrated instance lacks a renamed field, and reads a default";
    MigratedBack = "migrated-back", DEP_8, "after a rollback, an instance is migrated to a version that misreads its state";
    MigratedTwice = "migrated-twice", DEP_8, "`migrate` converts a state that has the new form already";
    ChildPayload = "child-payload", CONS_1, "a child misreads the payload of a parent of another version";
    ChildResult = "child-result", CONS_1, "a parent misreads the result of a child of another version";
    JobResult = "job-result", DEP_5, "a saga misreads the result of a job of another version";
    EffectPayload = "effect-payload", CONS_1, "an effect misreads the payload of a saga of another version";
    OldEvent = "old-event", CONS_1, "a saga misreads an event that an earlier version has stored";
    NewEvent = "new-event", CONS_1, "an open instance misreads an event of a later version";
    UnknownEvent = "unknown-event", AGG_5, "after the rollback of a renaming, an aggregate or an instance does not know an event";
    WaitingStart = "waiting-start", CONS_1, "a start event waits for its run during a deployment, and is misread or dropped";
    DeferredStart = "deferred-start", CONS_1, "a start event is deferred during a deployment, and is dropped";
    RenamedStartsAgain = "renamed-starts-again", CONS_1, "one event starts a saga under its old name and under its new one";
    Rebuilt = "rebuilt", CONS_1, "an instance is rebuilt with another version, and charges another amount, twice or never";
    KilledActs = "killed-acts", SAGA_18, "an instance that an operator has ended acts after a rebuild, without a decision";
    RestoredCallsAgain = "restored-calls-again", EFF_11, "after the restore of the streams, an open instance repeats a lost call without a decision";
    WrongAmount = "wrong-amount", CONS_1, "a charge or a sum is wrong, and no change of the amount explains that";
    ChargedTwice = "charged-twice", CONS_1, "a bill is charged under two keys";
    NotCharged = "not-charged", CONS_1, "a bill is not charged, and nothing shows that";
    WrongSum = "wrong-sum", CONS_1, "a view misreads the bills that another version has stored";

    CarefulRefused = "careful-refused", DEP_7, "a plan refuses a change that leaves all open work alone";
    CarefulAmountRefused = "careful-amount-refused", DEP_7, "a plan refuses a change of the amount within a saga, its children and its effects";
    CarefulBlocks = "careful-blocks", DEP_7, "a change that leaves all open work alone blocks some";
    CarefulAmountBlocks = "careful-amount-blocks", DEP_7, "a change of the amount within a saga, its children and its effects blocks work";
    CleanPlanBlocks = "clean-plan-blocks", DEP_7, "an instance is blocked, although a plan without errors has checked it";

    RunOvertakes = "run-overtakes", SAGA_5, "a call of the next run overtakes a command of the last one";
    IgnoredMessage = "ignored-message", RENEW_4, "a message matches an empty case of the open run, and goes to the next run";
    ResultChanges = "result-changes", SAGA_21, "a message starts two runs, and its final result changes when the second one begins";
    CopiedEvent = "copied-event", SAGA_26, "an instance gets a copy of an event from before its start";
    TakenVersion = "taken-version", SAGA_26, "a saga that was deployed later starts with a message whose version was taken";

    ErasedInLane = "erased-in-lane", ERS_3, "an erasure is reported as clean, although a dead letter of the outbox has its data";
}

/// What has happened, each line with its time in nanoseconds.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Story(pub Vec<(u64, String)>);

impl Story {
    pub(crate) fn add(&mut self, now_ns: u64, line: String) {
        self.0.push((now_ns, line));
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    pub kind: Kind,
    /// The wrong result.
    pub detail: String,
    pub story: Story,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{}: {}", self.kind, self.kind.sentence())?;
        for (at_ns, line) in &self.story.0 {
            writeln!(f, "{:>7} ms  {line}", at_ns / 1_000_000)?;
        }
        f.write_str(&self.detail)
    }
}

/// The first finding of each kind in a world.
#[derive(Clone, Debug, Default)]
pub struct Findings {
    pub all: Vec<Finding>,
    /// What concerns all findings: deployments, and lost stores.
    pub(crate) background: Story,
    /// What concerns the findings about views.
    pub(crate) erasures: Story,
}

impl Findings {
    pub(crate) fn add(&mut self, kind: Kind, own: &Story, detail: String) {
        if self.all.iter().all(|finding| finding.kind != kind) {
            let mut lines = [self.background.0.as_slice(), &own.0].concat();
            lines.sort_by_key(|(at_ns, _)| *at_ns);
            self.all.push(Finding { kind, detail, story: Story(lines) });
        }
    }

    /// Adds a finding without a story of its own.
    pub(crate) fn note(&mut self, kind: Kind, detail: String) {
        self.add(kind, &Story::default(), detail);
    }
}
