//! Checks that money arrives. Each bill reaches the service with its own amount and under exactly one key, or its work is visibly
//! blocked, or an operator has ended it. The view of the revenue has the sum of all bills.
//!
//! Only the service and the view decide whether a bill is wrong. To name the cause, the oracle also follows the amount through the
//! histories: it compares each carrier with the form that the version of its reader expects. Two misreadings can cancel each other,
//! so the cause is the first one after the last right reading.

use super::histories::entries;
use super::logs::Logs;
use super::operations::repeated_migration;
use super::sagas::start_of;
use super::{End, Turn, Violation};
use crate::app::{Deployed, Editions};
use crate::findings::{Findings, Kind, Story};
use crate::generated::amounts::Carrier;
use crate::generated::payments::{PAY, Payments, QUOTE, REVENUE, Route, SETTLEMENT, SHIPPED, is_of_bills};
use crate::generated::requests::{self, Message};
use crate::plan::WorldPlan;
use cloudlysis_core::manifest::{Trigger, WorkOutcome};
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::projection::{self, ViewRow};
use cloudlysis_core::query::View;
use cloudlysis_core::registry::invariants;
use cloudlysis_core::saga::history::{Entry, Received};
use cloudlysis_core::saga::{Instance, Status, keys};
use cloudlysis_core::wire::id::{EntityId, TenantId};
use cloudlysis_core::{ReadTxn, Table};
use cloudlysis_io_sim::services::{Execution, Service};
use cloudlysis_io_sim::store::Change;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug)]
struct Bill {
    tenant: TenantId,
    customer: EntityId,
    cents: i64,
    /// The sequence of its event, and the version that was active when its client first sent it.
    seq: Option<u64>,
    sent_to: Option<usize>,
    /// The version that has first added its surcharge.
    priced_by: Option<usize>,
    /// By carrier: how its reader has misread it, or `None` if it was right.
    readings: BTreeMap<Carrier, Option<Kind>>,
    /// The table in which its start event has waited during a switch.
    waited_in: Option<Table>,
    has_started: bool,
    has_requested_call: bool,
    /// An operator has ended its work, or could see that it was blocked.
    may_be_missing: bool,
    /// It was stored before the loss of the store, and has started afterwards with other manifests for the bills.
    is_rebuilt_with_other_version: bool,
    has_survived_loss: bool,
    /// The instance that an operator has killed before the call, unless one has decided about it since the loss of the store.
    killed: Option<Vec<u8>>,
    has_acted_after_kill: bool,
    /// Its event was lost with the streams, and its client has sent it again. The calls before this number do not count.
    first_call: usize,
    /// The rows of its instances.
    instances: BTreeSet<Vec<u8>>,
    story: Story,
}

#[derive(Clone, Debug)]
pub(crate) struct Money {
    route: Route,
    /// By id.
    bills: BTreeMap<String, Bill>,
    /// By row of an instance: the bill of its run, and the version with which it has started or to which it was migrated.
    runs: BTreeMap<Vec<u8>, (String, usize)>,
    /// The rows of the instances that are killed only so that their world ends. That is no excuse.
    abandoned: BTreeSet<Vec<u8>>,
    /// The bills in a run that a waiting start event has joined, instead of beginning its own.
    mixed: BTreeSet<String>,
    /// The last event of a bill before the store of the runner was lost.
    lost_after: Option<u64>,
}

impl Money {
    pub(super) fn of(plan: &WorldPlan) -> Self {
        let mut bills = BTreeMap::new();
        for request in requests::draw(&plan.shape, plan.tenants) {
            let Message::Bill { cents, .. } = request.message else { continue };
            let bill = Bill {
                tenant: request.tenant,
                customer: request.entity,
                cents,
                seq: None,
                sent_to: None,
                priced_by: None,
                readings: BTreeMap::new(),
                waited_in: None,
                has_started: false,
                has_requested_call: false,
                has_survived_loss: false,
                is_rebuilt_with_other_version: false,
                killed: None,
                has_acted_after_kill: false,
                may_be_missing: false,
                first_call: 0,
                instances: BTreeSet::new(),
                story: Story::default(),
            };
            bills.insert(request.key, bill);
        }

        Self {
            route: Route::of(&plan.shape),
            bills,
            runs: BTreeMap::new(),
            abandoned: BTreeSet::new(),
            mixed: BTreeSet::new(),
            lost_after: None,
        }
    }

    /// Called when a client sends a command with this id.
    pub(super) fn on_submitted(&mut self, id: &str, editions: &Editions) {
        if let Some(bill) = self.bills.get_mut(id) {
            bill.sent_to.get_or_insert(editions.deployed.len() - 1);
        }
    }

    /// Finds the bills whose events have been stored.
    pub(super) fn on_published(&mut self, now_ns: u64, logs: &Logs) {
        let is_pending = |bill: &Bill| bill.sent_to.is_some() && bill.seq.is_none();
        for (id, bill) in self.bills.iter_mut().filter(|(_, bill)| is_pending(bill)) {
            let mut commands = logs.timelines().flat_map(|timeline| &timeline.commands);
            if let Some((_, (seq, _))) = commands.find(|(command, _)| command.as_str() == id) {
                bill.seq = Some(*seq);
                bill.story.add(now_ns, format!("{id} over {} cents is stored", bill.cents));
            }
        }
    }

    pub(super) fn on_switched(&mut self, now_ns: u64, runner: &dyn ReadTxn) {
        self.note_waiting(now_ns, runner, &[Table::Deferred, Table::Saga, Table::SagaHeld]);
    }

    /// Records the bills whose start events wait in one of these tables.
    fn note_waiting(&mut self, now_ns: u64, runner: &dyn ReadTxn, tables: &[Table]) {
        for (id, bill) in self.bills.iter_mut().filter(|(_, bill)| bill.seq.is_some() && !bill.has_started) {
            let has_bill = |table: &&Table| {
                table
                    .rows(runner, b"")
                    .flatten()
                    .any(|(_, row)| String::from_utf8_lossy(&row).contains(id.as_str()))
            };
            if let Some(&table) = tables.iter().find(has_bill).filter(|table| bill.waited_in != Some(**table))
            {
                bill.waited_in = Some(table);
                let place = if table == Table::Deferred {
                    "is deferred"
                } else {
                    "waits for the end of an earlier run"
                };
                bill.story.add(now_ns, format!("the bill {place}"));
            }
        }
    }

    pub(super) fn on_runner_lost(&mut self) {
        self.lost_after = Some(self.bills.values().filter_map(|bill| bill.seq).max().unwrap_or(0));
    }

    pub(super) fn on_streams_restored(&mut self, calls: usize) {
        self.bills.values_mut().filter(|bill| bill.seq.is_none()).for_each(|bill| bill.first_call = calls);
    }

    /// The calls before this position are for an event that a restore of the streams has lost.
    pub(crate) fn first_call_of(&self, bill: &str) -> usize {
        self.bills.get(bill).map_or(0, |bill| bill.first_call)
    }

    /// Called when an operator decides about the instance in this row.
    pub(super) fn on_decided(&mut self, instance: &[u8]) {
        for bill in self
            .bills
            .values_mut()
            .filter(|bill| self.lost_after.is_some() && bill.instances.contains(instance))
        {
            bill.killed = None;
        }
    }

    /// Called when an operator can see that the instance in this row does not go on. Later bills have no excuse.
    pub(super) fn on_blocked(&mut self, instance: &[u8]) {
        let Some((tenant, _, id)) = keys::parse_saga(instance) else { return };
        for (own_id, bill) in self.bills.iter_mut().filter(|(_, bill)| bill.tenant == tenant) {
            bill.may_be_missing |= bill.seq.is_some() && (id == bill.customer || id.as_str() == own_id);
        }
    }

    /// Called when a client gets an error for this command: a bill, or its shipment.
    pub(super) fn on_failed(&mut self, payload: &Value) {
        if let Some(bill) = payload["order"].as_str().and_then(|id| self.bills.get_mut(id)) {
            bill.may_be_missing = true;
        }
    }

    pub(super) fn on_changes(&mut self, turn: &Turn<'_>, changes: &[Change]) -> Result<(), Violation> {
        if self.bills.is_empty() {
            return Ok(());
        }
        for entry in entries(changes) {
            let (key, entry) = entry?;
            if keys::parse_saga(key).is_some_and(|(_, saga, _)| is_of_bills(saga.as_str())) {
                self.on_entry(turn, changes, key, &entry)?;
            }
        }

        // A start event can also begin to wait after a switch, for a run of an earlier version.
        let is_of_instance = |change: &Change| [Table::Saga, Table::SagaHeld].contains(&change.table);
        if turn.editions.deployed.len() > 1 && changes.iter().any(is_of_instance) {
            self.note_waiting(turn.now_ns, &turn.rows, &[Table::Saga, Table::SagaHeld]);
        }
        Ok(())
    }

    fn on_entry(
        &mut self,
        turn: &Turn<'_>,
        changes: &[Change],
        key: &[u8],
        entry: &Entry<'_>,
    ) -> Result<(), Violation> {
        match &entry.received {
            // A finished instance records the start events that it ignores.
            Received::Message { trigger, .. }
                if entry.decided.status != Status::Running.as_str()
                    && matches!(**trigger, Trigger::Event { .. }) => {}
            Received::Message { trigger, event } => {
                let payload = upcast_payload(turn, trigger, event);
                self.on_message(turn, key, trigger, &payload, is_migrated(changes, key))?
            }
            Received::Operator { verb, reason } if verb == "migrate" => {
                self.on_migrated(turn, changes, key, repeated_migration(reason.as_deref()));
            }
            Received::Operator { .. }
            | Received::NextCompensation
            | Received::Discard
            | Received::Postponed { .. } => {}
        }

        // A kill also drops the messages that wait.
        let is_killed = entry.decided.status == Status::Killed.as_str() && !self.abandoned.remove(key);
        if is_killed || entry.received == Received::Discard {
            self.on_blocked(key);
        }

        let Some(bill) = self.runs.get(key).and_then(|(id, _)| self.bills.get_mut(id)) else { return Ok(()) };
        if entry.decided.work.iter().any(|requested| requested.work.name.as_str() == PAY) {
            bill.has_requested_call = true;
            bill.has_acted_after_kill |= bill.killed.as_deref() == Some(key);
            bill.story.add(turn.now_ns, "the call is requested".to_owned());
        }
        bill.may_be_missing |= matches!(&entry.received, Received::Operator { verb, .. } if verb == "cancel");
        if is_killed && self.lost_after.is_none() && !bill.has_requested_call && bill.killed.is_none() {
            bill.killed = Some(key.to_vec());
            bill.story.add(turn.now_ns, "an operator kills the instance".to_owned());
        }
        Ok(())
    }

    fn on_message(
        &mut self,
        turn: &Turn<'_>,
        key: &[u8],
        trigger: &Trigger,
        payload: &Value,
        is_migrated: bool,
    ) -> Result<(), Violation> {
        let Some(id) = payload["order"].as_str() else { return Ok(()) };
        let Some(bill) = self.bills.get_mut(id) else { return Ok(()) };
        let active = turn.editions.deployed.len() - 1;

        let is_shipment = matches!(trigger, Trigger::Event { event, .. } if event.as_str() == SHIPPED);
        let (carrier, kind) = match trigger {
            Trigger::Event { .. } if is_shipment => (Carrier::Event, Kind::NewEvent),
            Trigger::Event { .. } => (Carrier::Event, Kind::OldEvent),
            Trigger::Parent { .. } => (Carrier::ChildPayload, Kind::ChildPayload),
            Trigger::Work { work, outcome: WorkOutcome::Succeeded } if work.as_str() == QUOTE => {
                (Carrier::JobResult, Kind::JobResult)
            }
            Trigger::Work { .. } => (Carrier::ChildResult, Kind::ChildResult),
            Trigger::Timer { .. } | Trigger::Signal { .. } | Trigger::Schedule { .. } => return Ok(()),
        };

        let is_start = carrier == Carrier::ChildPayload || (carrier == Carrier::Event && !is_shipment);
        // A commit can write the entries of a history again.
        let is_repeated = self.runs.get(key).is_some_and(|(run, _)| run == id) && self.lost_after.is_none();
        if is_start && !is_repeated {
            let run = Instance::read(&turn.rows, key).ok().flatten();
            let is_rebuilt =
                carrier == Carrier::Event && bill.seq.is_some_and(|seq| Some(seq) <= self.lost_after);
            let own_version = match &run {
                _ if !is_rebuilt => None,
                // The row has the definition to which this commit has migrated it.
                _ if is_migrated => bill.sent_to,
                run => run.as_ref().and_then(|run| bill.version_of(run, turn.editions)),
            };
            bill.is_rebuilt_with_other_version |= is_rebuilt && own_version.is_none();

            let earlier = self.runs.insert(key.to_vec(), (id.to_owned(), own_version.unwrap_or(active)));
            let run_start = run.and_then(|run| start_of(&run));
            if carrier == Carrier::Event && bill.waited_in == Some(Table::SagaHeld) && run_start < bill.seq {
                self.mixed.extend(earlier.map(|(other, _)| other).into_iter().chain([id.to_owned()]));
            }

            // The next run can replace the history in the commit of the kill.
            self.abandoned.remove(key);

            bill.instances.insert(key.to_vec());
            bill.has_started = true;
            bill.has_survived_loss |= bill.seq.is_some_and(|seq| Some(seq) <= self.lost_after);
        }

        let Some((run, version)) = self.runs.get(key) else { return Ok(()) };
        if run != id {
            let is_later = !self.bills[id].has_started && self.bills[id].seq > self.bills[run].seq;
            let is_waiting = is_shipment && is_later && turn.editions.deployed.len() == 1;
            let detail = format!("the run of {run} takes the shipment of {id}, which waits behind it");
            return if is_waiting { Err(Violation::new(invariants::RENEW_4, detail)) } else { Ok(()) };
        }

        let reader = if carrier == Carrier::ChildPayload { "the child" } else { "an instance" };
        let what = if is_shipment { "the shipment" } else { carrier.as_str() };
        bill.story.add(turn.now_ns, format!("{reader} of version {} gets {what}: {payload}", version + 1));
        if carrier == Carrier::Event && is_shipment != self.route.is_late {
            return Ok(());
        }
        if carrier == Carrier::Event {
            bill.priced_by.get_or_insert(active);
        }
        let kind = if kind == Kind::NewEvent && *version == active { Kind::OldEvent } else { kind };
        bill.read(carrier, payload, (turn.editions, *version), kind);
        Ok(())
    }

    fn on_migrated(&mut self, turn: &Turn<'_>, changes: &[Change], key: &[u8], repeated: Option<usize>) {
        let Some((id, version)) = self.runs.get_mut(key) else { return };
        let Some(bill) = self.bills.get_mut(id) else { return };
        *version = repeated.unwrap_or(turn.editions.deployed.len() - 1);

        let change = changes.iter().find(|change| change.table == Table::Saga && change.key == key);
        let decode = |row: &Option<Vec<u8>>| Instance::decode(row.as_ref()?).ok();
        let Some((before, after)) =
            change.and_then(|change| decode(&change.before).zip(decode(&change.after)))
        else {
            return;
        };
        bill.story.add(
            turn.now_ns,
            format!("its instance is migrated to version {}: {}", *version + 1, after.state),
        );

        let is_child = keys::parse_saga(key).is_some_and(|(_, saga, _)| saga.as_str() == SETTLEMENT);
        let carrier = if is_child { Carrier::ChildState } else { Carrier::State };
        let will_be_read = self.route.has(carrier) && before.works.is_empty() && bill.priced_by.is_some();
        let is_misread_already = bill.readings.values().next_back().is_some_and(Option::is_some);
        // The same commit can migrate the instance further.
        let has_this_state =
            turn.editions.deployed[*version].app.sagas.values().any(|saga| saga.hash == after.definition);
        if !will_be_read
            || (repeated.is_some() && !has_this_state)
            || (is_misread_already && !bill.readings.contains_key(&carrier))
        {
            return;
        }

        let deployed = &turn.editions.deployed[*version];
        let field = deployed.version.payments.form(carrier).field();
        let kind = if deployed.is_rollback {
            Kind::MigratedBack
        } else if after.state != before.state
            && bill.has_right(carrier, &before.state, (turn.editions, *version))
        {
            Kind::MigratedTwice
        } else if after.state.get(field).is_none() {
            Kind::MigratedName
        } else {
            Kind::MigratedMeaning
        };
        bill.read(carrier, &after.state, (turn.editions, *version), kind);
    }

    /// Whether the instance in this row runs a bill.
    pub(super) fn on_abandoned(&mut self, now_ns: u64, instance: &[u8]) -> bool {
        let Some(bill) = self.runs.get(instance).and_then(|(id, _)| self.bills.get_mut(id)) else {
            return false;
        };
        bill.story.add(now_ns, "its instance waits for an event that has passed".to_owned());
        self.abandoned.insert(instance.to_vec());
        true
    }

    /// `is_excused` tells whether the runner may do nothing for a tenant's event with this sequence.
    pub(super) fn check_end(
        &self,
        end: &End<'_>,
        is_excused: impl Fn(&TenantId, u64) -> bool,
        findings: &mut Findings,
    ) {
        for (id, bill) in &self.bills {
            let is_charge = |call: &&Execution| call.service == Service::Charge && call.order == *id;
            let charges = Vec::from_iter(end.executions[bill.first_call..].iter().filter(is_charge));
            let may_be_missing =
                bill.may_be_missing || bill.seq.is_none_or(|seq| is_excused(&bill.tenant, seq));
            for (kind, detail) in bill.judge(&charges, may_be_missing, end.editions) {
                let mut story = bill.story.clone();
                story.0.extend(
                    charges.iter().map(|call| (call.at_ns, format!("the service charges {}", call.cents))),
                );
                let kind = if self.mixed.contains(id) { Kind::WaitingStart } else { kind };
                findings.add(kind, &story, format!("{id} {detail}"));
            }
        }
    }

    /// Compares the view of the revenue with the bills. The caller knows that the view has applied all events.
    pub(super) fn check_sums(&self, end: &End<'_>, findings: &mut Findings) {
        let mut sums = BTreeMap::<_, i64>::new();
        for bill in self.bills.values().filter(|bill| bill.seq.is_some()) {
            *sums.entry(&bill.tenant).or_default() += bill.cents;
        }

        for (tenant, expected) in sums {
            let found = revenue_of(&end.projection, tenant);
            if found != Some(expected) {
                let stored = self.bills.values().filter(|bill| bill.tenant == *tenant);
                let story = Story(stored.filter_map(|bill| bill.story.0.first().cloned()).collect());
                let has_cause =
                    differs(end.editions, |payments| (payments.form(Carrier::Event), payments.start_event()));
                let kind = if has_cause { Kind::WrongSum } else { Kind::WrongAmount };
                findings.add(kind, &story, format!("the revenue is {found:?} instead of {expected}"));
            }
        }
    }
}

/// Whether this commit migrates the instance in this row.
fn is_migrated(changes: &[Change], key: &[u8]) -> bool {
    entries(changes).flatten().any(|(own, entry)| {
        own == key && matches!(&entry.received, Received::Operator { verb, .. } if verb == "migrate")
    })
}

/// Whether two of the deployed versions differ in this part.
fn differs<T: PartialEq>(editions: &Editions, part: impl Fn(&Payments) -> T) -> bool {
    let mut parts = editions.deployed.iter().map(|deployed| part(&deployed.version.payments));
    parts.next().is_some_and(|first| parts.any(|other| other != first))
}

fn revenue_of(rows: &dyn ReadTxn, tenant: &TenantId) -> Option<i64> {
    let view = View::open(rows, tenant, &REVENUE.parse().ok()?).ok()??;
    let key = projection::keys::view(tenant, &view.version.name, &"all".parse().ok()?);
    ViewRow::decode(rows.get(Table::View, &key).ok()??).ok()?.value["cents"].as_i64()
}

/// The carriers that can cross from one version to another, each with the finding if its form has changed.
const CROSSINGS: [(Carrier, Kind); 6] = [
    (Carrier::ChildPayload, Kind::ChildPayload),
    (Carrier::JobResult, Kind::JobResult),
    (Carrier::ChildResult, Kind::ChildResult),
    (Carrier::Call, Kind::EffectPayload),
    (Carrier::State, Kind::MigratedMeaning),
    (Carrier::ChildState, Kind::MigratedMeaning),
];

impl Bill {
    /// The version that has the definition of a run, among those from the first request to the first reaction.
    fn version_of(&self, run: &Instance, editions: &Editions) -> Option<usize> {
        let has_definition = |version: &usize| {
            editions.deployed[*version].app.sagas.values().any(|saga| saga.hash == run.definition)
        };
        (self.sent_to.unwrap_or(0)..=self.priced_by.unwrap_or(editions.deployed.len() - 1))
            .find(has_definition)
    }

    /// The amounts that may be charged: with the surcharge of any version from the first request to the first reaction.
    fn totals(&self, editions: &Editions) -> Vec<i64> {
        let last = self.priced_by.unwrap_or(editions.deployed.len() - 1);
        let versions = &editions.deployed[self.sent_to.unwrap_or(0)..=last];
        versions.iter().map(|deployed| self.cents + deployed.version.payments.surcharge_cents).collect()
    }

    /// Whether an object has the amount in the form that this version expects of the carrier.
    fn has_right(&self, carrier: Carrier, object: &Value, (editions, version): (&Editions, usize)) -> bool {
        let form = editions.deployed[version].version.payments.form(carrier);
        let amounts = if carrier == Carrier::Event { vec![self.cents] } else { self.totals(editions) };
        amounts.into_iter().any(|cents| object[form.field()] == form.value_of(cents))
    }

    /// Records a reading. A value that stays wrong keeps its first cause.
    fn read(&mut self, carrier: Carrier, object: &Value, reader: (&Editions, usize), kind: Kind) {
        let earlier = self.readings.get(&carrier).copied().flatten();
        let misreading = (!self.has_right(carrier, object, reader)).then(|| earlier.unwrap_or(kind));
        self.readings.insert(carrier, misreading);
    }

    /// The first misreading after the last right reading. It explains nothing if all versions have one form for its carrier.
    fn cause_of_wrong_amount(&self, editions: &Editions) -> Kind {
        let misreadings = self.readings.iter().rev().map_while(|(carrier, kind)| Some((*carrier, (*kind)?)));
        let (carrier, kind) = misreadings.last().unwrap_or((Carrier::Call, Kind::EffectPayload));
        let has_changed = |carrier| differs(editions, |payments| payments.form(carrier));
        if has_changed(carrier) {
            return kind;
        }

        // After a lost store, the readings are those of two runners, so only the changes of the versions tell the cause.
        let changed =
            CROSSINGS.into_iter().find(|(carrier, _)| self.has_survived_loss && has_changed(*carrier));
        changed.map_or(Kind::WrongAmount, |(_, kind)| kind)
    }

    fn cause_of_missing_charge(&self, editions: &Editions) -> Kind {
        let loses_name =
            |pair: &[Deployed]| !pair[1].version.payments.knows_events_of(&pair[0].version.payments);
        match self.waited_in {
            _ if self.has_started => Kind::NotCharged,
            _ if editions.deployed.windows(2).any(loses_name) => Kind::UnknownEvent,
            Some(Table::Deferred) => Kind::DeferredStart,
            Some(_) => Kind::WaitingStart,
            None => Kind::NotCharged,
        }
    }

    /// The kinds and the descriptions of all that is wrong with these charges.
    fn judge(
        &self,
        charges: &[&Execution],
        may_be_missing: bool,
        editions: &Editions,
    ) -> Vec<(Kind, String)> {
        let mut wrong = Vec::new();
        let totals = self.totals(editions);
        if let Some(Execution { cents, .. }) =
            charges.iter().find(|call| !totals.contains(&call.cents.cast_signed()))
        {
            let detail = format!("is charged with {cents} cents instead of {}", totals[0]);
            wrong.push((self.cause_of_wrong_amount(editions), detail));
        }

        let keys = BTreeSet::from_iter(charges.iter().map(|call| &call.key));
        if keys.len() > 1 {
            let sagas = self.instances.iter().filter_map(|row| keys::parse_saga(row));
            let has_two_sagas = sagas.filter(|(_, saga, _)| saga.as_str() != SETTLEMENT).count() > 1;
            let kind = if has_two_sagas { Kind::RenamedStartsAgain } else { Kind::ChargedTwice };
            wrong.push((kind, format!("is charged under {} keys", keys.len())));
        }
        if charges.is_empty() && !may_be_missing {
            wrong.push((self.cause_of_missing_charge(editions), "is never charged".to_owned()));
        }

        if self.is_rebuilt_with_other_version {
            wrong.iter_mut().for_each(|(kind, _)| *kind = Kind::Rebuilt);
        }
        if self.killed.is_some() && self.has_acted_after_kill && !charges.is_empty() {
            wrong.push((Kind::KilledActs, "is charged, although it was killed before its call".to_owned()));
        }
        wrong
    }
}

/// The payload that a program must read for an entry of a history, which has an event as it is stored.
fn upcast_payload(turn: &Turn<'_>, trigger: &Trigger, event: &Value) -> Value {
    let saga = turn.editions.deployed.last().and_then(|deployed| deployed.app.sagas.values().next());
    let upcast = match (trigger, saga) {
        (Trigger::Event { aggregate, event: name }, Some(saga)) => {
            saga.names.upcast(aggregate, name, event.clone(), &mut Gas::new(GAS_MAX_DEFAULT)).ok()
        }
        _ => None,
    };
    upcast.as_ref().unwrap_or(event)["payload"].clone()
}
