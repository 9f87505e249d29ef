//! Checks answers to commands: they are correct, and repeated answers are equal.

use super::Violation;
use super::logs::{Logs, id_of_caller, imported_rows, subject_of};
use crate::plan::WorldPlan;
use cloudlysis_core::Invariant;
use cloudlysis_core::aggregate::{AggregateKey, Reply};
use cloudlysis_core::manifest::taken_code;
use cloudlysis_core::program::contract::{self, Decision, Refusal};
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::registry::invariants;
use cloudlysis_core::wire::envelope::{AGGREGATE_ERASED, Command, Event, NOT_FOUND};
use cloudlysis_core::wire::id::CommandId;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// A final answer to a command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Definite {
    /// Its events are stored.
    Accepted {
        /// The sequence of the message.
        seq: u64,
        /// The version of the aggregate after the events.
        version: u64,
    },
    Refused(Refusal),
}

/// The final answer in a reply; `None` if the reply is not final.
pub fn of_definite(reply: &Reply) -> Option<Definite> {
    match reply {
        Reply::Accepted { seq, version, .. } => Some(Definite::Accepted { seq: *seq, version: *version }),
        Reply::Refused(refusal) | Reply::Invalid(refusal) => Some(Definite::Refused(refusal.clone())),
        Reply::PreconditionFailed { .. } | Reply::Busy { .. } | Reply::Unknown | Reply::Unreadable { .. } => {
            None
        }
    }
}

/// The commands and their responses so far.
#[derive(Clone, Debug)]
pub struct Responses {
    /// With two owners, each remembers its own refusals, unless they are recorded in the timeline.
    single_owner: bool,
    /// By command: the length of the aggregate's timeline when the command was first sent.
    first_sent: BTreeMap<String, usize>,
    refused: BTreeMap<String, Refusal>,
    /// How often each command was sent.
    sent: BTreeMap<String, u64>,
    /// Commands that were sent only once, and whose response says that they were not carried out.
    not_done: BTreeSet<String>,
    /// Commands that were carried out in spite of such a response.
    done_anyway: BTreeSet<String>,
    heard: BTreeMap<String, Definite>,
    /// Commands with a final or unreadable answer from an aggregate node.
    responded: BTreeSet<String>,
    /// Commands that were answered as accepted.
    accepted: BTreeSet<String>,
    /// By command: the requests that were sent before its events were stored, less the responses that were no duplicate.
    may_be_new: BTreeMap<String, u64>,
}

fn aggregate_of(command: &Command) -> AggregateKey {
    AggregateKey { tenant: command.tenant.clone(), kind: command.aggregate.clone(), id: command.id.clone() }
}

fn id_of(command: &Command) -> CommandId {
    id_of_caller(&command.command_id, command.caller.as_deref())
}

fn name_of(command: &Command) -> String {
    format!("{}#{}", subject_of(&aggregate_of(command)), id_of(command))
}

/// Whether this decision gives the aggregate a unique value that another one has had, and the refusal names that field.
fn is_taken(command: &Command, state: &Value, events: &[Event], refusal: &Refusal, logs: &Logs) -> bool {
    let Some(definition) = logs.editions.aggregate(&command.aggregate) else { return false };
    let evolve = |state: Value, event: &Event| {
        let input = json!({ "type": event.kind, "payload": event.payload });
        contract::evolve(definition.events.get(&event.kind)?, &state, &input, &mut Gas::new(GAS_MAX_DEFAULT))
            .ok()
    };
    let Some(state) = events.iter().try_fold(state.clone(), evolve) else { return false };

    let key = aggregate_of(command);
    let mut wanted = definition.unique_values(&state, GAS_MAX_DEFAULT).unwrap_or_default().into_iter();
    wanted.any(|value| {
        let mut others = logs.siblings_of(&key).flat_map(|other| &other.points);
        taken_code(&value.name) == refusal.code
            && others.any(|point| definition.has_unique_value(&point.state, &value, GAS_MAX_DEFAULT))
    })
}

fn broken(invariant: Invariant, command: &Command, detail: &str) -> Violation {
    Violation::new(invariant, format!("{}: {detail}", name_of(command)))
}

impl Responses {
    pub(super) const fn of(plan: &WorldPlan) -> Self {
        Self {
            single_owner: plan.owners == 1,
            first_sent: BTreeMap::new(),
            refused: BTreeMap::new(),
            sent: BTreeMap::new(),
            not_done: BTreeSet::new(),
            done_anyway: BTreeSet::new(),
            heard: BTreeMap::new(),
            responded: BTreeSet::new(),
            accepted: BTreeSet::new(),
            may_be_new: BTreeMap::new(),
        }
    }

    /// Records an attempt of a command.
    pub(super) fn on_submitted(&mut self, command: &Command, logs: &Logs) {
        let timeline = logs.timeline(&subject_of(&aggregate_of(command)));
        let name = name_of(command);
        self.first_sent.entry(name.clone()).or_insert(timeline.map_or(0, |timeline| timeline.points.len()));
        *self.sent.entry(name.clone()).or_default() += 1;

        // A command that was "not done" may be stored from now on, but it must not be stored already.
        let stored = timeline.is_some_and(|timeline| timeline.commands.contains_key(&id_of(command)));
        if self.not_done.remove(&name) && stored {
            self.done_anyway.insert(name.clone());
        }

        *self.may_be_new.entry(name).or_default() += u64::from(!stored);
    }

    /// Checks INV-AGG-10: only a request that was sent before the events were stored can be answered as new.
    fn check_new(&mut self, command: &Command) -> Result<(), Violation> {
        let requests = self.may_be_new.entry(name_of(command)).or_default();
        let detail = "a repeated request is not answered as a duplicate";
        *requests = requests.checked_sub(1).ok_or_else(|| broken(invariants::AGG_10, command, detail))?;
        Ok(())
    }

    /// Checks INV-AGG-2: the response of an aggregate node agrees with the log, and with earlier answers.
    pub(super) fn on_responded(
        &mut self,
        command: &Command,
        reply: &Reply,
        logs: &Logs,
    ) -> Result<(), Violation> {
        if command.read.is_some() {
            return self.on_state_read(command, reply, logs);
        }

        let name = name_of(command);
        let timeline = logs.timeline(&subject_of(&aggregate_of(command)));
        let stored_under = |id: &CommandId| timeline?.commands.get(id).copied();
        let stored = stored_under(&id_of(command));

        // Another attempt can be carried out after this one was refused.
        let rows = imported_rows(&command.command_id);
        if let (false, Some(Definite::Accepted { seq, version })) = (rows.is_empty(), of_definite(reply)) {
            if !rows.iter().any(|row| stored_under(row) == Some((seq, version))) {
                return Err(broken(invariants::AGG_15, command, &format!("no attempt is stored at {seq}")));
            }
            self.responded.insert(name);
            return Ok(());
        }

        match of_definite(reply) {
            None if matches!(reply, Reply::Unreadable { .. }) => {
                self.responded.insert(name);
                Ok(())
            }
            None => {
                // The command cannot be carried out later, unless it is sent again.
                if matches!(reply, Reply::Busy { .. }) && self.sent.get(&name) == Some(&1) {
                    self.not_done.insert(name);
                }
                Ok(())
            }
            Some(Definite::Accepted { seq, version }) => {
                if stored != Some((seq, version)) {
                    let detail =
                        format!("accepted at {seq} as version {version}, but the log has {stored:?}");
                    let shares_id = id_of(command) != command.command_id;
                    let invariant = if shares_id { invariants::AGG_14 } else { invariants::AGG_2 };
                    return Err(broken(invariant, command, &detail));
                }
                if let Some(refusal) = self.refused.get(&name) {
                    let detail = format!("accepted at {seq} after it was refused: {refusal:?}");
                    return Err(broken(invariants::AGG_2, command, &detail));
                }
                if matches!(reply, Reply::Accepted { duplicate: false, .. }) {
                    self.check_new(command)?;
                }
                self.responded.insert(name);
                Ok(())
            }
            // An erased aggregate has forgotten its commands, also those that it had accepted.
            Some(Definite::Refused(refusal)) if refusal.code == AGGREGATE_ERASED => {
                if !timeline.is_some_and(|timeline| timeline.is_erased) {
                    return Err(broken(invariants::AGG_7, command, "refused as erased, but it is not"));
                }
                self.responded.insert(name);
                Ok(())
            }
            Some(Definite::Refused(refusal)) => {
                if let Some((seq, _)) = stored {
                    let detail = format!("refused ({}), but stored at {seq}", refusal.code);
                    return Err(broken(invariants::AGG_2, command, &detail));
                }

                // `Invalid` is no decision of a program: the command does not exist, or its program has failed.
                let is_refused_by_program = matches!(reply, Reply::Refused(_));
                // A rebuilt saga may repeat a step with another payload. It gets the first refusal, which was checked then.
                let is_repeated_step = command.record_refusal && self.refused.get(&name) == Some(&refusal);
                if is_refused_by_program && !is_repeated_step {
                    self.check_refusal(command, &refusal, logs)?;
                }

                let recorded =
                    timeline.is_some_and(|timeline| timeline.refused.contains_key(&id_of(command)));
                if command.record_refusal && is_refused_by_program && !recorded {
                    let detail = format!("refused ({}), and that is not recorded", refusal.code);
                    return Err(broken(invariants::AGG_2, command, &detail));
                }

                // A second owner knows only the recorded refusals, so it may still accept the command. A command that has failed
                // may be corrected.
                if is_refused_by_program && (self.single_owner || recorded) {
                    self.refused.insert(name.clone(), refusal);
                }
                self.responded.insert(name);
                Ok(())
            }
        }
    }

    /// Checks INV-AGG-6: a read gets a state that the aggregate has had since the read was first sent.
    fn on_state_read(&mut self, read: &Command, reply: &Reply, logs: &Logs) -> Result<(), Violation> {
        let name = name_of(read);
        let known = self.first_sent.get(&name).copied().unwrap_or(0);
        let timeline = logs.timeline(&subject_of(&aggregate_of(read)));
        let mut points =
            timeline.into_iter().flat_map(|timeline| &timeline.points).skip(known.saturating_sub(1));

        let is_explained = match reply {
            Reply::Accepted { reply: state, .. } => points.any(|point| Some(&point.state) == state.as_ref()),
            Reply::Refused(refusal) if refusal.code == AGGREGATE_ERASED => {
                timeline.is_some_and(|timeline| timeline.is_erased)
            }
            Reply::Refused(refusal) => self.was_missing(read, refusal, logs),
            Reply::Invalid(_) | Reply::Unreadable { .. } | Reply::PreconditionFailed { .. } => false,
            Reply::Busy { .. } | Reply::Unknown => return Ok(()),
        };
        self.responded.insert(name);
        if is_explained {
            return Ok(());
        }
        Err(broken(invariants::AGG_6, read, &format!("{reply:?} is no state since the read was sent")))
    }

    /// Whether this is the refusal for an aggregate without events, and it had only refusals when the request was first sent.
    fn was_missing(&self, request: &Command, refusal: &Refusal, logs: &Logs) -> bool {
        let known = self.first_sent.get(&name_of(request)).copied().unwrap_or(0);
        let has_only_refusals = logs.timeline(&subject_of(&aggregate_of(request))).is_none_or(|timeline| {
            // The copy of a refusal has a point of its own, with the same version and state.
            let refusals =
                timeline.points.iter().filter(|point| timeline.refused.values().any(|seq| *seq == point.seq));
            let mut known = timeline.points.iter().take(known).filter(|point| point.seq > 0);
            known.all(|point| {
                refusals
                    .clone()
                    .any(|refusal| refusal.version == point.version && refusal.state == point.state)
            })
        });
        refusal.code == NOT_FOUND && has_only_refusals
    }

    pub(super) fn on_row_read(&mut self, read: &Command) {
        self.responded.insert(name_of(read));
    }

    /// Checks INV-AGG-7: the refusal follows from some state of the aggregate since the command was first sent.
    fn check_refusal(&self, command: &Command, refusal: &Refusal, logs: &Logs) -> Result<(), Violation> {
        let Some(definition) = logs.editions.aggregate(&command.aggregate) else { return Ok(()) };
        let Some(program) = definition.commands.get(&command.name) else { return Ok(()) };

        let input = json!({
            "name": command.name,
            "payload": command.payload,
            "id": command.id,
            "command_id": command.command_id,
            "tenant_id": command.tenant,
        });
        let is_refused_in =
            |state: &Value| match contract::decide(program, state, &input, &mut Gas::new(GAS_MAX_DEFAULT)) {
                Ok(Decision::Refused(other)) => other == *refusal,
                Ok(Decision::Accepted { events, .. }) if events.iter().any(|event| event.is_erasure()) => {
                    self.was_missing(command, refusal, logs)
                }
                Ok(Decision::Accepted { events, .. }) => is_taken(command, state, &events, refusal, logs),
                Err(_) => false,
            };

        let initial = [&definition.initial_state];

        // The first state that counts is the one that was current when the command was first sent.
        let from = self.first_sent.get(&name_of(command)).map_or(0, |points| points.saturating_sub(1));
        let is_explained = match logs.timeline(&subject_of(&aggregate_of(command))) {
            None => initial.into_iter().any(is_refused_in),
            Some(timeline) => timeline.points.iter().skip(from).map(|point| &point.state).any(is_refused_in),
        };
        if is_explained {
            return Ok(());
        }
        let detail = format!("{refusal:?} is not what any state since it was sent would give");
        Err(broken(invariants::AGG_7, command, &detail))
    }

    /// Checks INV-AGG-2: a client that repeats a command gets the same final answer.
    pub(super) fn on_heard(
        &mut self,
        command: &Command,
        response: Option<Definite>,
    ) -> Result<(), Violation> {
        // An erased aggregate has forgotten its commands.
        let is_erased = |response: &Definite| matches!(response, Definite::Refused(refusal) if refusal.code == AGGREGATE_ERASED);
        let Some(response) = response.filter(|response| !is_erased(response)) else { return Ok(()) };
        match self.heard.insert(name_of(command), response.clone()) {
            Some(earlier) if earlier != response => {
                let detail = format!("heard {earlier:?}, then {response:?}");
                Err(broken(invariants::AGG_2, command, &detail))
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Records an accepted command without any check. This goes on after a disaster, because the divergence check needs it.
    pub(super) fn on_replied(&mut self, command: &Command, reply: &Reply) {
        if matches!(reply, Reply::Accepted { .. }) {
            self.accepted.insert(name_of(command));
        }
    }

    pub(super) fn was_accepted(&self, command: &Command) -> bool {
        self.accepted.contains(&name_of(command))
    }

    /// Whether a command has a final or unreadable answer.
    pub(super) fn has_response(&self, command: &Command) -> bool {
        self.responded.contains(&name_of(command))
    }

    /// Checks INV-AGG-2 at the end: the log contains no refused command, and no command that was only answered with "busy".
    pub(super) fn check_end(&self, logs: &Logs) -> Result<(), Violation> {
        if let Some(name) = self.done_anyway.first() {
            let detail = format!("{name}: busy, and stored before it was sent again");
            return Err(Violation::new(invariants::AGG_2, detail));
        }

        for timeline in logs.timelines() {
            let subject = subject_of(&timeline.key);
            for (command_id, (seq, _)) in &timeline.commands {
                let name = format!("{subject}#{command_id}");
                if self.not_done.contains(&name) {
                    let detail = format!("{name}: busy, never sent again, and stored at {seq}");
                    return Err(Violation::new(invariants::AGG_2, detail));
                }
                if let Some(refusal) = self.refused.get(&name) {
                    let detail = format!("{name}: refused ({}), and stored at {seq}", refusal.code);
                    return Err(Violation::new(invariants::AGG_2, detail));
                }
            }
        }
        Ok(())
    }
}
