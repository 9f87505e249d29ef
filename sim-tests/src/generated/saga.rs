//! A generated saga: a chain of random steps.
//!
//! ```text
//! start ─► step0 ─ done ─► step1 ─ done ─► … ─► complete
//!            ├ a branch skips the next step
//!            └ it fails ─► compensate, or the next step
//! ```
//!
//! An instance starts with the `id` and the `email` of its entity, a `path` and its `luck`. The path is different for each start, and each
//! payload has it. The luck decides which steps fail.

use super::manifests::{BROKEN_HOST, FAILING_INBOX, MOVING_INBOX};
use super::{Feature, Shape};
use cloudlysis_io_sim::rng::Rng;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// The depth of the last child.
pub(super) const DEPTH_MAX: u64 = 3;
/// More would give too many instances.
const STEPS_OF_CHILD_MAX: u64 = 2;
/// The saga that the schedule starts.
pub(super) const SCHEDULED: &str = "round";
pub(super) const SIGNAL: &str = "go";

/// A kind of work item.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Work {
    Command,
    Effect,
    SingleCall,
    Job,
    StateRead,
    RowRead,
    Child,
}

/// What a step without work waits for. A timer ends each of them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Wait {
    Timer,
    Signal,
    Event,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    Work(Work),
    Wait(Wait),
}

#[derive(Debug)]
struct Step {
    name: String,
    kind: Kind,
    is_list: bool,
    /// Whether it uses the aggregate, the row or the id of a child that other instances use too.
    is_shared: bool,
    branches: bool,
    /// Whether its failure compensates the instance. Otherwise the next step follows.
    is_required: bool,
    compensation: Option<Work>,
    side_work: Option<Work>,
    wait_ms: u64,
    /// Whether two items of its list name the same child.
    repeats_child: bool,
}

#[derive(Debug)]
pub(super) struct Saga<'s> {
    shape: &'s Shape,
    pub(super) name: String,
    /// The number of its ancestors.
    pub(super) depth: u64,
    steps: Vec<Step>,
    deadline_ms: Option<u64>,
    has_many_runs: bool,
}

/// The work that changes something, with the feature that it needs.
const WRITES: [(Work, Feature); 4] = [
    (Work::Effect, Feature::Effects),
    (Work::SingleCall, Feature::SingleCalls),
    (Work::Job, Feature::Jobs),
    (Work::Child, Feature::Children),
];

const OTHER_KINDS: [(Kind, Feature); 5] = [
    (Kind::Work(Work::StateRead), Feature::StateReads),
    (Kind::Work(Work::RowRead), Feature::RowReads),
    (Kind::Wait(Wait::Timer), Feature::Timers),
    (Kind::Wait(Wait::Signal), Feature::Signals),
    (Kind::Wait(Wait::Event), Feature::Events),
];

/// One of the choices that are allowed. Forbidding another one does not change the result.
pub(super) fn choose<T: Copy>(rng: &mut Rng, choices: impl Iterator<Item = (T, bool)>) -> T {
    let ranked = choices.map(|(choice, is_allowed)| (rng.next_u64(), choice, is_allowed));
    let first = ranked.filter(|(.., is_allowed)| *is_allowed).min_by_key(|(rank, ..)| *rank);
    first.expect("a command is always allowed").1
}

/// What an instance can be doing when an operator acts.
pub const STEP_KINDS: [&str; 14] = [
    "command",
    "effect",
    "single call",
    "job",
    "state read",
    "row read",
    "child",
    "timer",
    "signal",
    "event",
    "list",
    "side work",
    "compensation",
    "many runs",
];

/// The kinds of each work item and timer, by the name of its saga and its own.
pub fn kinds_of_steps(shape: &Shape) -> BTreeMap<(String, String), Vec<&'static str>> {
    let mut kinds = BTreeMap::new();
    for saga in sagas(shape) {
        for step in &saga.steps {
            let mut of_step = vec![step.kind.name()];
            of_step.extend((step.is_list && matches!(step.kind, Kind::Work(_))).then_some("list"));
            of_step.extend(saga.has_many_runs.then_some("many runs"));

            let mut add =
                |prefix: &str, names| kinds.insert((saga.name.clone(), [prefix, &step.name].concat()), names);
            add("", of_step);
            add("beside_", vec!["side work"]);
            add("undo_", vec!["compensation"]);
        }
    }
    kinds
}

impl Kind {
    const fn name(self) -> &'static str {
        match self {
            Self::Work(Work::Command) => "command",
            Self::Work(Work::Effect) => "effect",
            Self::Work(Work::SingleCall) => "single call",
            Self::Work(Work::Job) => "job",
            Self::Work(Work::StateRead) => "state read",
            Self::Work(Work::RowRead) => "row read",
            Self::Work(Work::Child) => "child",
            Self::Wait(Wait::Timer) => "timer",
            Self::Wait(Wait::Signal) => "signal",
            Self::Wait(Wait::Event) => "event",
        }
    }
}

impl Step {
    fn draw(shape: &Shape, saga: &str, depth: u64, number: u64) -> Self {
        let name = format!("step{number}");
        let rng = &mut shape.rng_of(saga).fork(&name);

        let writes = WRITES
            .map(|(work, feature)| (work, shape.has(feature) && (work != Work::Child || depth < DEPTH_MAX)));
        let writes = || writes.into_iter().chain([(Work::Command, true)]);
        // Signals and events name only the instances that events start.
        let has_id = depth == 0 && saga != SCHEDULED;
        let others = OTHER_KINDS.map(|(kind, feature)| {
            let needs_id = matches!(kind, Kind::Wait(Wait::Signal | Wait::Event));
            (kind, shape.has(feature) && (has_id || !needs_id))
        });

        let kind =
            choose(rng, writes().map(|(work, is_allowed)| (Kind::Work(work), is_allowed)).chain(others));
        let compensation = choose(rng, writes());
        let side_work = choose(rng, writes());
        // Otherwise an instance could request it and be replaced by its next run in one commit, before an oracle has read it.
        let may_have_side_work = matches!(kind, Kind::Work(work) if work != Work::Child);
        let is_write = writes().any(|(work, _)| kind == Kind::Work(work));

        Self {
            name,
            kind,
            is_list: rng.one_in(3) && shape.has(Feature::Lists) && depth == 0,
            is_shared: rng.one_in(2),
            branches: rng.one_in(2) && shape.has(Feature::Branches),
            is_required: !rng.one_in(3),
            compensation: (!rng.one_in(4) && shape.has(Feature::Compensations) && is_write)
                .then_some(compensation),
            side_work: (rng.one_in(4) && shape.has(Feature::SideWork) && may_have_side_work)
                .then_some(side_work),
            wait_ms: *rng.pick(&[50, 700, 2_500]),
            repeats_child: rng.one_in(2),
        }
    }

    /// The expression for the number in its outcome by which it branches.
    fn branch_value(&self) -> Option<&'static str> {
        let value = match self.kind {
            Kind::Work(Work::Command) => "event.payload.reply.count",
            Kind::Work(Work::StateRead | Work::RowRead) => "event.payload.count",
            Kind::Work(Work::Effect | Work::SingleCall | Work::Job | Work::Child) | Kind::Wait(_) => {
                return None;
            }
        };
        self.branches.then_some(value)
    }
}

/// The expressions from which a work item is made.
#[derive(Clone, Copy)]
struct Inputs<'e> {
    /// The object with `id`, `path` and `luck`.
    start: &'e str,
    /// The number of the item in a list.
    part: &'e str,
    may_fail: bool,
}

impl<'s> Saga<'s> {
    pub(super) fn draw(shape: &'s Shape, name: String, depth: u64) -> Self {
        let rng = &mut shape.rng_of(&name);
        let steps_of_child = rng.within(1, STEPS_OF_CHILD_MAX).min(shape.steps);
        let is_root = depth == 0 && name != SCHEDULED;
        let ends_at_once = rng.one_in(5) && depth > 0;
        let steps = if is_root {
            shape.steps
        } else if ends_at_once {
            0
        } else {
            steps_of_child
        };
        let deadline_ms = *rng.pick(&[200, 1_500, 6_000]);

        Self {
            shape,
            steps: (0..steps).map(|number| Step::draw(shape, &name, depth, number)).collect(),
            deadline_ms: (rng.one_in(2) && shape.has(Feature::Deadlines) && !ends_at_once)
                .then_some(deadline_ms),
            has_many_runs: !rng.one_in(3) && shape.has(Feature::ManyRuns) && is_root,
            name,
            depth,
        }
    }

    pub(super) fn starts_children(&self) -> bool {
        self.steps.iter().any(|step| {
            step.kind == Kind::Work(Work::Child)
                || [step.compensation, step.side_work].contains(&Some(Work::Child))
        })
    }

    pub(super) fn manifest(&self, edition: u8) -> Value {
        let mut on_event = Map::new();
        let mut add = |trigger: String, case: Value| {
            let cases = on_event.entry(trigger).or_insert_with(|| json!([]));
            cases.as_array_mut().expect("a list").push(case);
        };

        for trigger in self.starts_on() {
            add(trigger.to_owned(), self.first_case(edition));
        }
        if self.deadline_ms.is_some() {
            add("deadline.fired".to_owned(), self.last_case("compensate"));
        }
        for (trigger, case) in (0..self.steps.len()).flat_map(|at| self.cases_after(at)) {
            add(trigger, case);
        }

        if self.shape.has(Feature::EmptyCases)
            && let Some(cases) = on_event.get_mut("item.touched")
        {
            push(cases, json!({}));
        }

        let mut correlate = Map::new();
        for trigger in on_event.keys().filter(|trigger| trigger.starts_with("item.")) {
            let id = if trigger == "item.touched" { "event.payload.id" } else { "event.aggregate_id" };
            correlate.insert(trigger.clone(), json!(id));
        }
        json!({
            "saga": self.name,
            "runs": if self.has_many_runs { "many" } else { "one" },
            "starts_on": self.starts_on(),
            "correlate": correlate,
            "searchable": Vec::from_iter(self.shape.has(Feature::Erasures).then_some("email")),
            "on_event": on_event,
            "compensation": self.compensations(),
        })
    }

    fn starts_on(&self) -> Vec<&'static str> {
        if self.depth > 0 {
            vec!["parent.started"]
        } else if self.name == SCHEDULED {
            vec!["schedule.rounds"]
        } else {
            vec!["item.opened"]
        }
    }

    fn first_case(&self, edition: u8) -> Value {
        // An open instance with `runs: one` gets later start events too.
        let mut case = when("state == null", self.case_for(0, "event.payload"));
        for field in ["id", "path", "luck", "email"] {
            case["set"][field] = json!(format!("= event.payload.{field}"));
        }
        case["set"]["edition"] = json!(edition);

        if let Some(after_ms) = self.deadline_ms {
            push(&mut case["timers"], timer(self.shape, "deadline", after_ms));
        }
        case
    }

    /// The case that ends an instance: `ending` is `complete` or `compensate`.
    fn last_case(&self, ending: &str) -> Value {
        let mut case = json!({ ending: true });
        if self.shape.has(Feature::Results) && !self.steps.is_empty() {
            case["result"] = json!({ "path": "= state.path", "at": "= state.at", "email": "= state.email" });
        }
        case
    }

    /// The case that begins the step at this position.
    fn case_for(&self, at: usize, start: &str) -> Value {
        let Some(step) = self.steps.get(at) else { return self.last_case("complete") };
        let inputs = Inputs { start, part: "0", may_fail: true };
        let mut case = json!({ "set": { "at": at } });

        match step.kind {
            Kind::Wait(_) => push(&mut case["timers"], timer(self.shape, &step.name, step.wait_ms)),
            Kind::Work(work) if step.is_list => {
                let mut item = self.work_item(&step.name, work, step, Inputs { part: "part", ..inputs });
                item["for"] = json!({ "part": "= [0, 1, 2]" });
                push(&mut case["work"], item);
            }
            Kind::Work(work) => push(&mut case["work"], self.work_item(&step.name, work, step, inputs)),
        }
        if let Some(work) = step.side_work {
            push(&mut case["work"], self.work_item(&format!("beside_{}", step.name), work, step, inputs));
        }
        case
    }

    /// The triggers that end the step at this position, with their cases.
    fn cases_after(&self, at: usize) -> Vec<(String, Value)> {
        let step = &self.steps[at];
        let next = self.case_for(at + 1, "state");
        let failure = if step.is_required { self.last_case("compensate") } else { next.clone() };
        let own = |outcome: &str| format!("{}.{outcome}", step.name);

        let (done, failed) = match step.kind {
            Kind::Wait(Wait::Timer) => return vec![(own("fired"), next)],
            Kind::Wait(wait @ (Wait::Signal | Wait::Event)) => {
                let trigger =
                    if wait == Wait::Signal { format!("signal.{SIGNAL}") } else { "item.touched".to_owned() };
                let mut arrived = when(&format!("state.at == {at}"), next);
                arrived["cancel"] = json!([step.name]);
                return vec![(trigger, arrived), (own("fired"), failure)];
            }
            Kind::Work(Work::Command) => (own("accepted"), own("refused")),
            Kind::Work(
                Work::Effect | Work::SingleCall | Work::Job | Work::StateRead | Work::RowRead | Work::Child,
            ) => (own("succeeded"), own("failed")),
        };

        let is_last = "event.remaining == 0";
        let mut cases = Vec::new();
        if let Some(value) = step.branch_value() {
            let skip = self.case_for(at + 2, "state");
            cases.push((done.clone(), when(&format!("{is_last} && {value} % 2 == 1"), skip)));
        }
        cases.push((done, when(is_last, next)));
        cases.push((failed, if step.is_required { failure } else { when(is_last, failure) }));
        cases
    }

    fn compensations(&self) -> Map<String, Value> {
        let mut programs = Map::new();
        for step in &self.steps {
            let Some(work) = step.compensation else { continue };
            let part = if step.is_list { "event.item" } else { "0" };
            let inputs = Inputs { start: "state", part, may_fail: false };

            let item = self.work_item(&format!("undo_{}", step.name), work, step, inputs);
            programs.insert(step.name.clone(), json!({ "work": [item] }));
        }
        programs
    }

    fn work_item(&self, name: &str, work: Work, step: &Step, inputs: Inputs<'_>) -> Value {
        let Inputs { start, part, may_fail } = inputs;
        let place = format!("{}.{name}.", self.name);
        let path = format!("= {start}.path + '/{place}' + string({part})");
        let luck = format!("{start}.luck + {part} + {}", self.shape.rng_of(&place).below(5));
        let fails = if may_fail { json!(format!("= ({luck}) % 5 == 0")) } else { json!(false) };

        let own_id = format!("= {start}.id");
        let tally = if step.is_shared { "shared" } else { &own_id };
        let mut payload = json!({ "by": path, "fails": fails });
        if self.shape.has(Feature::Mistakes) && may_fail {
            payload["contact"] = json!(format!("= ({luck}) % 5 == 1 ? {{}} : {{'level': 1}}"));
        }

        let email = format!("= {start}.email");
        let mut personal = json!({ "by": path, "fails": fails, "email": email });
        if self.shape.has(Feature::Receivers) && work != Work::Job {
            let inboxes =
                format!("['a', 'b', '{FAILING_INBOX}', 'c', '{FAILING_INBOX}', 'd', '{MOVING_INBOX}']");
            personal["inbox"] = json!(format!("= {inboxes}[({luck}) % {}]", if may_fail { 7 } else { 6 }));
            personal["host"] = json!(format!("= ({luck}) % 4 == 3 ? '{BROKEN_HOST}' : 'healthy.example'"));
        }
        let effect =
            |effect: &str| json!({ "name": name, "effect": { "name": effect, "payload": personal } });

        match work {
            Work::Command => {
                let command =
                    json!({ "aggregate": "tally", "id": tally, "name": "record", "payload": payload });
                json!({ "name": name, "command": command })
            }
            Work::Effect => effect("call"),
            Work::SingleCall => effect("single_call"),
            Work::Job => effect("job"),
            Work::StateRead => json!({ "name": name, "read": { "aggregate": "tally", "id": tally } }),
            Work::RowRead if step.is_shared => {
                json!({ "name": name, "read": { "view": "sums", "id": "all" } })
            }
            Work::RowRead => json!({ "name": name, "read": { "view": "totals", "id": own_id } }),
            Work::Child => {
                let payload =
                    json!({ "id": own_id, "path": path, "luck": format!("= {luck}"), "email": email });
                let mut child = json!({ "name": format!("child{}", self.depth + 1), "payload": payload });
                if step.is_shared && self.shape.has(Feature::ChildIds) {
                    let number = if step.repeats_child { format!("{part} / 2") } else { part.to_owned() };
                    child["id"] = json!(format!("{own_id} + '.{name}.' + string({number})"));
                }
                json!({ "name": name, "saga": child })
            }
        }
    }
}

fn timer(shape: &Shape, name: &str, after_ms: u64) -> Value {
    let mut timer = json!({ "name": name, "after": format!("{after_ms}ms") });
    if shape.has(Feature::GracePeriods) && after_ms < 2_000 {
        timer["grace"] = json!(if after_ms < 500 { "2s" } else { "0s" });
    }
    timer
}

fn when(condition: &str, mut case: Value) -> Value {
    case["when"] = json!(condition);
    case
}

/// Adds an item to a list that may not exist yet.
fn push(list: &mut Value, item: Value) {
    match list.as_array_mut() {
        Some(items) => items.push(item),
        None => *list = json!([item]),
    }
}

/// The sagas that events or the schedule start, and the children that they reach.
pub(super) fn sagas(shape: &Shape) -> Vec<Saga<'_>> {
    let mut sagas = Vec::from_iter(shape.roots().map(|name| Saga::draw(shape, name, 0)));
    if shape.has(Feature::Schedules) {
        sagas.push(Saga::draw(shape, SCHEDULED.to_owned(), 0));
    }
    for depth in 1..=DEPTH_MAX {
        if sagas.iter().any(|saga| saga.depth == depth - 1 && saga.starts_children()) {
            sagas.push(Saga::draw(shape, format!("child{depth}"), depth));
        }
    }
    sagas
}
