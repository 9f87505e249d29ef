//! Scenarios as text files: a world, actions at given times, and the expected result.
//!
//! ```text
//! # why this script exists
//! app generated                      the application; the default is `shop`
//! scenario calm                      which random faults are possible; `calm`: none
//! seed 7                             determines everything that is drawn at random
//! orders 3                           a setting, used instead of the drawn value; one line for each
//! strikes request_lost/runner/17     of the drawn faults only these happen; one line for each; or `none`, or `all`
//! at 900ms runner dies C3-landed     its first turn after this time ends like this
//! at 2s runner drains 3s
//! without halves operators           the settings with the value 0
//! finds effect-payload               the world has a finding of this kind
//! shows OutboxDeleteOnUnknown by INV-OUT-2      with this injected fault, this invariant fails
//! ```
//!
//! Without an injected fault every script must hold. Times are those of the simulated world, in `ms` or `s`. A step is
//! skipped if its process is down or the run is over. So a change of the code can make a script useless; only a `shows` line
//! notices that.
//!
//! | step | what happens |
//! |---|---|
//! | `NODE dies C1` | it crashes before its next turn |
//! | `NODE dies C2` | its next commit is refused, and it crashes |
//! | `NODE dies C3`, `C3-landed` | its next commit has no response and is not stored, or is stored, and it crashes |
//! | `NODE dies C4`, `C5` | it crashes after its next turn, before or after the outputs are carried out |
//! | `NODE dies` | it crashes between two turns (C6) |
//! | `NODE drains 3s` | it is drained, with this deadline |
//! | `NODE loses-connection` | its connection is cut, and it reconnects |
//! | `NODE clock -600s` | its wall clock jumps |
//! | `broker dies` | the broker crashes, and restarts from its disk |
//!
//! Possible settings are `tenants`, `orders`, `transfers`, `outages` and `owners`, and with the values 0 or 1 `halves`, `duplicate`,
//! `operators`, `deploys`, `placement` and `departure`. A generated application also has `sagas`, `steps`, `entities`, `bills`, and the switches
//! `replica-fault`, `deployment1` to `deployment4`, and one for each [`Feature`]. A comment needs its own line. The defaults are `scenario calm`, `seed 1` and
//! `strikes all`. The disaster of `scenario disaster` always happens; `strikes` does not apply to it.
//!
//! Nodes are `aggregate0`, `aggregate1`, `projection`, `runner`, `effects` and `duplicate`. `sim script FILE` runs a script,
//! and `sim shrink` writes one.

use crate::action::{Action, DiesAt};
use crate::chance::{FaultId, RandomFaults};
use crate::deployment::DEPLOYMENTS_MAX;
use crate::findings::Kind;
use crate::generated::Feature;
use crate::node_id::NodeId;
use crate::one_of;
use crate::plan::{Application, Scenario, WorldPlan};
use crate::run::{self, Failure};
use crate::trace::Keep;
use crate::world::World;
use cloudlysis_core::faults::{InjectedFault, InjectedFaults};
use cloudlysis_core::{Invariant, registry};
use std::fmt;

const DEPLOYMENTS: [&str; DEPLOYMENTS_MAX] = ["deployment1", "deployment2", "deployment3", "deployment4"];

/// A value of the plan that a script can set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Setting {
    Tenants,
    Orders,
    Transfers,
    /// At most this many outages.
    Outages,
    /// The number of aggregate nodes.
    Owners,
    /// Whether sagas and effects run in two processes.
    Halves,
    /// Whether a second runner is started by mistake.
    DuplicateRunner,
    /// Whether operators pause and resume things.
    Operators,
    /// Whether restarts switch between two editions of the manifests.
    Deploys,
    /// Whether tenants join during the run.
    Placement,
    /// Whether tenants leave, if the seed has drawn that.
    Departure,
    /// Whether the deployment with this number happens, if the seed has drawn it.
    Deployment(usize),
    /// Whether the projection node is away, if the seed has drawn that.
    ReplicaFault,
    /// The size of a generated application.
    Sagas,
    Steps,
    Entities,
    Bills,
    /// Whether a generated application has a feature.
    Feature(Feature),
}

impl Setting {
    /// In the order in which `sim shrink` reduces them.
    pub fn all() -> impl Iterator<Item = Self> {
        let of_world = [
            Self::DuplicateRunner,
            Self::Departure,
            Self::Placement,
            Self::ReplicaFault,
            Self::Deploys,
            Self::Operators,
            Self::Halves,
            Self::Transfers,
            Self::Outages,
            Self::Owners,
            Self::Tenants,
            Self::Orders,
        ];
        let sizes = [Self::Sagas, Self::Entities, Self::Steps, Self::Bills];
        let deployments = (1..=DEPLOYMENTS_MAX).map(Self::Deployment);
        of_world.into_iter().chain(deployments).chain(Feature::ALL.map(Self::Feature)).chain(sizes)
    }

    /// The keyword in scripts.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Tenants => "tenants",
            Self::Orders => "orders",
            Self::Transfers => "transfers",
            Self::Outages => "outages",
            Self::Owners => "owners",
            Self::Halves => "halves",
            Self::DuplicateRunner => "duplicate",
            Self::Operators => "operators",
            Self::Deploys => "deploys",
            Self::Placement => "placement",
            Self::Departure => "departure",
            Self::Sagas => "sagas",
            Self::Steps => "steps",
            Self::Entities => "entities",
            Self::Bills => "bills",
            Self::ReplicaFault => "replica-fault",
            Self::Deployment(number) => DEPLOYMENTS[number - 1],
            Self::Feature(feature) => feature.as_str(),
        }
    }

    /// The smallest and the largest value. For a switch they are zero and one.
    pub const fn range(self) -> (u64, u64) {
        match self {
            Self::Tenants => (2, 3),
            Self::Orders | Self::Entities | Self::Bills => (1, 64),
            Self::Steps => (1, 8),
            Self::Transfers | Self::Outages => (0, 64),
            Self::Owners | Self::Sagas => (1, 2),
            Self::Halves
            | Self::DuplicateRunner
            | Self::Operators
            | Self::Deploys
            | Self::Placement
            | Self::Departure
            | Self::Deployment(_)
            | Self::ReplicaFault
            | Self::Feature(_) => (0, 1),
        }
    }

    /// The value in a plan.
    pub fn of(self, plan: &WorldPlan) -> u64 {
        match self {
            Self::Tenants => plan.tenants,
            Self::Orders => plan.orders,
            Self::Transfers => plan.transfers,
            Self::Outages => plan.outages.len() as u64,
            Self::Owners => plan.owners as u64,
            Self::Halves => plan.halves as u64,
            Self::DuplicateRunner => plan.duplicate.is_some() as u64,
            Self::Operators => plan.operators as u64,
            Self::Deploys => plan.deploys as u64,
            Self::Placement => plan.placement as u64,
            Self::Departure => plan.departure.is_some() as u64,
            Self::Sagas => plan.shape.sagas,
            Self::Steps => plan.shape.steps,
            Self::Entities => plan.shape.entities,
            Self::Bills => plan.shape.bills,
            Self::ReplicaFault => plan.replica_fault.is_some() as u64,
            Self::Deployment(number) => plan.deployments.iter().any(|other| other.number == number) as u64,
            Self::Feature(feature) => plan.shape.has(feature) as u64,
        }
    }

    fn set(self, plan: &mut WorldPlan, value: u64) {
        match self {
            Self::Tenants => plan.tenants = value,
            Self::Orders => plan.orders = value,
            Self::Transfers => plan.transfers = value,
            Self::Outages => plan.outages.truncate(value.try_into().unwrap_or(usize::MAX)),
            Self::Owners => plan.owners = u8::try_from(value).unwrap_or(1),
            Self::Halves => plan.halves = value > 0,
            Self::DuplicateRunner => plan.duplicate = (value > 0).then(|| plan.duplicate.unwrap_or(0)),
            Self::Operators => plan.operators = value > 0,
            Self::Deploys => plan.deploys = value > 0,
            Self::Placement => plan.placement = value > 0,
            Self::Departure => plan.departure = plan.departure.filter(|_| value > 0),
            Self::Sagas => plan.shape.sagas = value,
            Self::Steps => plan.shape.steps = value,
            Self::Entities => plan.shape.entities = value,
            Self::Bills => plan.shape.bills = value,
            Self::ReplicaFault => plan.replica_fault = plan.replica_fault.filter(|_| value > 0),
            Self::Deployment(number) => plan.deployments.retain(|other| other.number != number || value > 0),
            Self::Feature(feature) if value > 0 => drop(plan.shape.features.insert(feature)),
            Self::Feature(feature) => drop(plan.shape.features.remove(&feature)),
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Script {
    pub comments: Vec<String>,
    pub application: Application,
    /// Which random faults are possible.
    pub scenario: Scenario,
    /// Determines everything that is drawn at random.
    pub seed: u64,
    /// Values that replace the drawn ones.
    pub settings: Vec<(Setting, u64)>,
    /// Which of the random faults happen.
    pub random_faults: RandomFaults,
    /// The actions, with their simulated times in milliseconds.
    pub actions: Vec<(u64, Action)>,
    /// An injected fault that the script demonstrates, and the invariant that fails then.
    pub shows: Option<(InjectedFault, Invariant)>,
    /// The kind of finding that the script demonstrates without an injected fault.
    pub finds: Option<Kind>,
}

/// A syntax error in a script.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScriptError {
    /// The line number, counted from one.
    pub line: usize,
    /// The error, and what is allowed there.
    pub detail: String,
}

impl fmt::Display for ScriptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}: {}", self.line, self.detail)
    }
}

fn parse_ms(text: &str) -> Result<i64, String> {
    let (number, unit) = match text.strip_suffix("ms") {
        Some(number) => (number, 1),
        None => (text.strip_suffix('s').ok_or(format!("`{text}` is not a time: `900ms`, `3s`"))?, 1_000),
    };
    let number = number.parse::<i64>().map_err(|_| format!("`{text}` is not a time: `900ms`, `3s`"))?;

    // The limit, about 35 years, lets the time fit into 64 bits as nanoseconds.
    number.checked_mul(unit).filter(|ms| ms.abs() < 1 << 40).ok_or(format!("`{text}` is too long"))
}

fn parse_time(text: &str) -> Result<u64, String> {
    u64::try_from(parse_ms(text)?).map_err(|_| format!("`{text}` is in the past"))
}

fn node(name: &str) -> Result<NodeId, String> {
    let all = (0..).map_while(NodeId::of_number);
    all.clone().find(|id| id.to_string() == name).ok_or_else(|| {
        let names: Vec<String> = all.map(|id| id.to_string()).collect();
        format!("there is no `{name}`; there are {} and broker", names.join(", "))
    })
}

fn action(words: &[&str]) -> Result<Action, String> {
    Ok(match *words {
        ["broker", "dies"] => Action::BrokerDies,
        [name, "dies"] => Action::Dies(node(name)?),
        [name, "dies", at] => Action::DiesAt(node(name)?, one_of(&DiesAt::ALL, at)?),
        [name, "drains", deadline] => Action::Drains(node(name)?, parse_time(deadline)?),
        [name, "loses-connection"] => Action::LosesConnection(node(name)?),
        [name, "clock", by] => Action::Clock(node(name)?, parse_ms(by)?),
        _ => return Err(format!("`{}` is no step", words.join(" "))),
    })
}

/// The faults after one more `strikes` line.
fn random_faults(before: &RandomFaults, word: &str) -> Result<RandomFaults, String> {
    let id = match word {
        "all" => return Ok(RandomFaults::All),
        "none" => return Ok(RandomFaults::Only([].into())),
        _ => FaultId::parse(word).ok_or_else(|| format!("`{word}` is no fault: `request_lost/runner/17`"))?,
    };
    Ok(RandomFaults::Only(match before {
        RandomFaults::All => [id].into(),
        RandomFaults::Only(ids) => ids.iter().copied().chain([id]).collect(),
    }))
}

fn shows(fault: &str, invariant: &str) -> Result<(InjectedFault, Invariant), String> {
    let found_fault = registry::faults::all().find(|candidate| candidate.id() == fault);
    let found_invariant = crate::invariants().find(|candidate| candidate.id() == invariant);
    let found_fault = found_fault.ok_or_else(|| format!("there is no injected fault `{fault}`"))?;
    Ok((found_fault, found_invariant.ok_or_else(|| format!("there is no invariant `{invariant}`"))?))
}

impl Script {
    /// A script that runs the world of a seed without changes.
    pub const fn of_seed(scenario: Scenario, seed: u64) -> Self {
        Self {
            comments: Vec::new(),
            application: Application::Shop,
            scenario,
            seed,
            settings: Vec::new(),
            random_faults: RandomFaults::All,
            actions: Vec::new(),
            shows: None,
            finds: None,
        }
    }

    /// Parses a script.
    ///
    /// # Errors
    /// The first invalid line, and what is allowed there.
    pub fn parse(text: &str) -> Result<Self, ScriptError> {
        let mut script = Self::of_seed(Scenario::Calm, 1);
        for (at, raw) in text.lines().enumerate() {
            let result = match raw.strip_prefix('#') {
                Some(comment) => {
                    script.comments.push(comment.trim().to_owned());
                    Ok(())
                }
                None => script.read(&raw.split_whitespace().collect::<Vec<_>>()),
            };
            result.map_err(|detail| ScriptError { line: at + 1, detail })?;
        }
        Ok(script)
    }

    /// Reads the words of one line.
    fn read(&mut self, words: &[&str]) -> Result<(), String> {
        match *words {
            [] => {}
            ["app", name] => self.application = one_of(&Application::ALL, name)?,
            ["scenario", name] => self.scenario = one_of(&Scenario::ALL, name)?,
            ["seed", seed] => self.seed = seed.parse().map_err(|_| format!("`{seed}` is no seed"))?,
            ["strikes", word] => self.random_faults = random_faults(&self.random_faults, word)?,
            ["at", time, ref step @ ..] => self.actions.push((parse_time(time)?, action(step)?)),
            ["shows", fault, "by", invariant] => self.shows = Some(shows(fault, invariant)?),
            ["finds", kind] => self.finds = Some(one_of(&Kind::ALL, kind)?),
            ["without", ref names @ ..] => names.iter().try_for_each(|name| self.read_setting(name, "0"))?,
            [name, value] => self.read_setting(name, value)?,
            _ => return Err(format!("`{}` says nothing", words.join(" "))),
        }
        Ok(())
    }

    fn read_setting(&mut self, name: &str, value: &str) -> Result<(), String> {
        let setting = Setting::all().find(|setting| setting.name() == name).ok_or_else(|| {
            let names = Vec::from_iter(Setting::all().map(Setting::name)).join(", ");
            format!("`{name}` is nothing that can be set; there are {names}")
        })?;

        let (min, max) = setting.range();
        let value = value.parse().ok().filter(|value| (min..=max).contains(value));
        let value = value.ok_or_else(|| format!("`{name}` is a number from {min} to {max}"))?;
        self.settings.push((setting, value));
        Ok(())
    }

    /// The plan of the script, with this injected fault.
    pub fn plan(&self, fault: Option<InjectedFault>) -> WorldPlan {
        let mut plan = WorldPlan::draw(
            self.application,
            self.seed,
            self.scenario,
            fault.map_or(InjectedFaults::NONE, InjectedFaults::planted),
        );
        for (setting, value) in &self.settings {
            setting.set(&mut plan, *value);
        }
        plan.random_faults.clone_from(&self.random_faults);
        plan.actions.clone_from(&self.actions);
        plan
    }

    /// Runs the script, and returns the final world. The finding that it names counts as its failure.
    pub fn run(&self, fault: Option<InjectedFault>, keep: Keep) -> (Option<Failure>, Option<World>) {
        let (failure, world) = run::run_plan(self.plan(fault), keep);
        let named = world.iter().flat_map(World::findings).find(|finding| Some(finding.kind) == self.finds);
        (named.cloned().map(Failure::Found).or(failure), world)
    }

    /// Runs the script, and checks that it holds and that it demonstrates its injected fault.
    ///
    /// # Errors
    /// A description of what happened instead.
    pub fn check(&self) -> Result<(), String> {
        match (self.run(None, Keep::Nothing).0, self.finds) {
            (Some(failure), kind) if kind.is_none() || failure.kind() != kind => {
                return Err(format!("does not hold: {failure}"));
            }
            (None, Some(kind)) => return Err(format!("does not find `{kind}`")),
            (Some(_) | None, _) => {}
        }

        let Some((fault, invariant)) = self.shows else { return Ok(()) };
        match self.run(Some(fault), Keep::Nothing).0 {
            Some(failure) if failure.invariant() == Some(invariant) => Ok(()),
            Some(failure) => Err(format!("shows {fault:?} by something else: {failure}")),
            None => Err(format!("does not show {fault:?}: everything holds")),
        }
    }
}

impl fmt::Display for Script {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for comment in &self.comments {
            writeln!(f, "# {comment}")?;
        }
        if self.application != Application::Shop {
            writeln!(f, "app {}", self.application.as_str())?;
        }
        writeln!(f, "scenario {}\nseed {}", self.scenario.as_str(), self.seed)?;
        let (without, others): (Vec<&(Setting, u64)>, Vec<_>) =
            self.settings.iter().partition(|(_, value)| *value == 0);
        if !without.is_empty() {
            writeln!(
                f,
                "without {}",
                Vec::from_iter(without.iter().map(|(setting, _)| setting.name())).join(" ")
            )?;
        }
        for (setting, value) in others {
            writeln!(f, "{} {value}", setting.name())?;
        }
        match &self.random_faults {
            RandomFaults::All => writeln!(f, "strikes all")?,
            RandomFaults::Only(none) if none.is_empty() => writeln!(f, "strikes none")?,
            RandomFaults::Only(ids) => ids.iter().try_for_each(|id| writeln!(f, "strikes {id}"))?,
        }
        for (at_ms, action) in &self.actions {
            writeln!(f, "at {at_ms}ms {action}")?;
        }
        if let Some(kind) = self.finds {
            writeln!(f, "finds {kind}")?;
        }
        self.shows.map_or(Ok(()), |(fault, invariant)| writeln!(f, "shows {fault:?} by {}", invariant.id()))
    }
}
