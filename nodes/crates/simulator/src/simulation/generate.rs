//! Makes the scenario of a seed.
//!
//! Requests, and the faults of nodes and of the broker, are chosen before the world runs. The fault of a request is chosen
//! when it is sent, from the seed and the name of the attempt alone. Some worlds have no faults, and some have many.

use super::format::{Choice, Client, Id, Payload};
use super::scenario::{
    Attempt, BrokerFault, Fault, FaultKind, Message, Request, RequestFault, Scenario, Start, Switch,
};
use super::story::Violation;
use super::{Profile, Simulation, payloads};
use crate::cluster::{NodeFault, NodeId};
use crate::named::Named as _;
use cloudlysis_core::Wall;
use cloudlysis_core::journal::presence::SILENCE_MS;
use cloudlysis_core::program::dag::ValueTemplate;
use cloudlysis_core::program::{GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::wire::id::{EntityId, TenantId};
use cloudlysis_io_sim::rng::Rng;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The usual durations of faults, in milliseconds.
pub(super) const DURATIONS_MS: [u64; 5] = [5, 50, 1_000, 5_000, 30_000];
/// Later attempts have no faults, so that every world ends.
const FAULTY_ATTEMPTS_MAX: u64 = 8;
/// About how long a saga of a few steps takes without faults.
const REACTION_MS: u64 = 40;
/// The magnitudes of the time between a plan and its switch.
const GAPS_MS: [u64; 6] = [0, 0, REACTION_MS, 1_000, 60_000, 3_600_000];
/// A takeover takes this long if a NATS server is lost too.
const TAKEOVER_MS_MAX: u64 = 15_000;

/// A whole number; both ends are included.
pub(super) fn between(rng: &mut Rng, min: i64, max: i64) -> i64 {
    min.wrapping_add_unsigned(rng.below(max.abs_diff(min).saturating_add(1)))
}

/// Chooses the faults of requests.
#[derive(Clone, Debug)]
pub(super) struct RequestFaults {
    rng: Rng,
    /// One of this many first attempts has a fault; none if zero.
    rarity: u64,
}

impl RequestFaults {
    /// The fault of an attempt and its duration, if it gets one.
    pub(super) fn choose(
        &self,
        attempt: &Attempt,
        possible: &[RequestFault],
        simulation: &Simulation,
    ) -> Option<(RequestFault, u64)> {
        let Attempt { tenant, request, nth } = attempt;
        let rng = &mut self.rng.fork(tenant.as_str()).fork(request).fork(&format!("#{nth}"));

        // The hard cases need two faults in one request.
        let rarity = if *nth > 1 { self.rarity.min(3) } else { self.rarity };
        if possible.is_empty() || *nth > FAULTY_ATTEMPTS_MAX || !rng.one_in(rarity) {
            return None;
        }

        // Only a refusal makes a saga take another path.
        let is_refusal = possible.contains(&RequestFault::Refused) && rng.one_in(4);
        let fault = if is_refusal { RequestFault::Refused } else { *rng.pick(possible) };
        // `true`: the fault of a request may be a long one.
        Some((fault, if fault.has_duration() { simulation.outage_ms(true, rng) } else { 0 }))
    }
}

impl Simulation {
    /// The error says which client cannot make its request.
    pub(super) fn scenario(
        &self,
        seed: u64,
        profile: Profile,
    ) -> Result<(Scenario, RequestFaults), Violation> {
        // Seeds are consecutive numbers. One draw mixes their bits.
        let rng = Rng::new(Rng::new(seed).next_u64());

        let mut workload =
            Workload { simulation: self, rng: rng.fork("clients"), requests: Vec::new(), count: 0 };
        for tenant in &self.tenants {
            // Tenants use the same ids, so that a leak between them shows.
            workload.count = 0;
            workload.add(&self.clients, tenant, Start::Beginning, 0, &BTreeMap::new())?;
        }
        let switches = self.switches(&mut workload, profile, &rng)?;
        let requests =
            self.recording.as_ref().map_or(workload.requests, |recording| recording.requests.clone());

        let faults = self.outages(&requests, &switches, profile, &rng);
        // One of this many first attempts gets a fault; 0 means none.
        let rarity = if profile == Profile::None { 0 } else { *rng.fork("rarity").pick(&[0, 20, 10, 6, 4]) };
        Ok((Scenario { requests, faults, switches }, RequestFaults { rng: rng.fork("requests"), rarity }))
    }

    /// A switch comes shortly after a request, or while instances wait. The clients of each new version are added to `workload`.
    fn switches<'s>(
        &'s self,
        workload: &mut Workload<'s>,
        profile: Profile,
        rng: &Rng,
    ) -> Result<Vec<Switch>, Violation> {
        let gap_rng = &mut rng.fork("plans");
        let rng = &mut rng.fork("deployments");

        let mut switches = Vec::<Switch>::new();
        for next in self.versions().skip(1) {
            let earliest_ms =
                switches.last().map_or(0, |before| before.at_ms.saturating_add(before.pause_ms_before(next)));
            let scale = *rng.pick(&[REACTION_MS, REACTION_MS, 1_000, 60_000]);
            let request_ms = *rng.pick(&times_of(&workload.requests));
            let at_ms = earliest_ms.max(request_ms).saturating_add(rng.below(scale));

            let gap_ms_max = *gap_rng.pick(&GAPS_MS);
            let gap_ms = gap_rng.within(0, gap_ms_max).min(at_ms - earliest_ms);

            let late =
                |_| if profile != Profile::None && rng.one_in(3) { self.outage_ms(false, rng) } else { 0 };
            switches.push(Switch { at_ms, gap_ms, late_ms: [(); NodeId::ALL.len()].map(late) });

            if !next.is_rollback {
                workload.add_after_deployment(next, at_ms)?;
            }
        }
        Ok(switches)
    }

    /// Faults of nodes and of the broker, at times when something happens.
    fn outages(&self, requests: &[Request], switches: &[Switch], profile: Profile, rng: &Rng) -> Vec<Fault> {
        let mut times = times_of(requests);
        times.extend(switches.iter().map(|switch| switch.at_ms));

        let count = if profile == Profile::None { 0 } else { *rng.fork("outages").pick(&[0, 1, 2, 4]) };
        let mut faults = Vec::new();
        for nth in 0..count {
            faults.push(self.outage(&times, &mut rng.fork(&format!("outage {nth}"))));
        }

        let deadline_rng = &mut rng.fork("missed deadlines");
        if profile != Profile::None && self.has_saga_with_timers() && deadline_rng.one_in(8) {
            faults.push(self.deadline_outage(&times, deadline_rng));
        }

        let takeover_rng = &mut rng.fork("takeover");
        if profile != Profile::None && takeover_rng.one_in(8) {
            let at_ms = takeover_rng.pick(&times).saturating_add(takeover_rng.below(REACTION_MS));
            faults.push(Fault {
                kind: FaultKind::Node { at_ms, node: NodeId::Runner, fault: NodeFault::Takeover },
                for_ms: takeover_rng.within(SILENCE_MS, TAKEOVER_MS_MAX).min(self.limits.outage_ms),
            });
        }

        if profile == Profile::Disaster {
            let rng = &mut rng.fork("disaster");
            let at_ms = rng.pick(&times).saturating_add(rng.below(REACTION_MS / 4));
            faults.push(Fault {
                kind: FaultKind::Broker { at_ms, fault: BrokerFault::DataLoss },
                for_ms: self.outage_ms(false, rng),
            });
        }
        faults
    }

    /// A fault of a node or of the broker, shortly after one of these times.
    fn outage(&self, times: &[u64], rng: &mut Rng) -> Fault {
        let at_ms = rng.pick(times).saturating_add(rng.below(REACTION_MS));

        // The runner is hit twice as often as each other node.
        let node = *rng.pick(&[NodeId::Aggregate, NodeId::Projection, NodeId::Runner, NodeId::Runner]);
        let fault = *rng.pick(&NodeFault::OF_ALL_NODES);
        let hits_broker = rng.one_in(8);

        let kind = if hits_broker {
            FaultKind::Broker { at_ms, fault: BrokerFault::Crash }
        } else {
            FaultKind::Node { at_ms, node, fault }
        };
        // Long outages of the other nodes would be hours of retries. For the broker, see `deadline_outage`.
        let may_be_long = !hits_broker && node != NodeId::Aggregate && fault != NodeFault::Disconnect;
        Fault { kind, for_ms: self.outage_ms(may_be_long, rng) }
    }

    /// An outage of the runner or of the broker that begins at one of these times, and outlasts timers.
    fn deadline_outage(&self, times: &[u64], rng: &mut Rng) -> Fault {
        // Without a delay, it meets the request of that time: the message is stored, and the runner does not apply it.
        let delay_ms = if rng.one_in(2) { 0 } else { rng.below(REACTION_MS) };
        let at_ms = rng.pick(times).saturating_add(delay_ms);

        let kinds = [
            FaultKind::Node { at_ms, node: NodeId::Runner, fault: NodeFault::CrashBeforeCommit },
            FaultKind::Node { at_ms, node: NodeId::Runner, fault: NodeFault::Lag },
            FaultKind::Broker { at_ms, fault: BrokerFault::Crash },
        ];
        let kind = rng.pick(&kinds).clone();
        Fault { kind, for_ms: self.long_outage_ms(self.limits.deadline_outage_ms, rng) }
    }

    /// The duration of a fault.
    fn outage_ms(&self, may_be_long: bool, rng: &mut Rng) -> u64 {
        let limit = self.limits.outage_ms;
        if !may_be_long || !rng.one_in(3) {
            return limit.min(*rng.pick(&DURATIONS_MS));
        }
        self.long_outage_ms(limit, rng)
    }

    /// A duration that ends just after a timer, after a service has forgotten a key, or at the limit.
    fn long_outage_ms(&self, limit: u64, rng: &mut Rng) -> u64 {
        let known =
            self.timers_ms.iter().copied().chain(self.services.values().map(|service| service.keys_ms));
        let long: Vec<u64> = known.filter(|ms| *ms < limit).map(|ms| ms + 1_000).chain([limit]).collect();
        limit.min(*rng.pick(&long))
    }

    /// A delay of any magnitude up to `within`, so that a request meets both running steps and timers.
    fn delay_ms(&self, client: &Client, rng: &mut Rng) -> u64 {
        let Client { after_ms, within_ms, .. } = client;
        let latest = after_ms + within_ms;
        let timers: Vec<u64> =
            self.timers_ms.iter().copied().filter(|ms| (*after_ms..=latest).contains(ms)).collect();
        if !timers.is_empty() && rng.one_in(4) {
            return latest.min(rng.pick(&timers) + rng.below(REACTION_MS));
        }

        let scale = *rng.pick(&[REACTION_MS / 4, REACTION_MS, 1_000, 60_000, *within_ms, *within_ms]);
        let delay = rng.within(0, scale.min(*within_ms));
        // Whole seconds are easier to read.
        after_ms + if delay > 10_000 { delay - delay % 1_000 } else { delay }
    }
}

/// About when each request is sent. The beginning is such a time too, because a world may have no requests.
fn times_of(requests: &[Request]) -> Vec<u64> {
    let mut times = Vec::<u64>::new();
    for request in requests {
        let start_ms = request.start.parent().map_or(0, |parent| times[parent]);
        times.push(start_ms.saturating_add(request.after_ms));
    }
    times.push(0);
    times
}

type Variables<'s> = BTreeMap<&'s str, Value>;

/// Collects the requests of a world.
struct Workload<'s> {
    simulation: &'s Simulation,
    rng: Rng,
    requests: Vec<Request>,
    /// The number of requests of the current tenant.
    count: u64,
}

impl<'s> Workload<'s> {
    /// Adds the requests of the clients of the next version. They begin with its deployment, and use other ids.
    fn add_after_deployment(&mut self, next: &'s Simulation, at_ms: u64) -> Result<(), Violation> {
        let before = self.requests.len();
        self.simulation = next;
        for tenant in &next.tenants {
            self.count = before as u64;
            self.add(&next.clients, tenant, Start::Beginning, at_ms, &BTreeMap::new())?;
        }

        let first_ones =
            self.requests[before..].iter_mut().filter(|request| request.start == Start::Beginning);
        first_ones.for_each(|request| request.after_ms += at_ms + 1);
        Ok(())
    }

    /// Adds the requests of these clients, and those that follow them. `start_ms` is about when `start` is reached.
    fn add(
        &mut self,
        clients: &'s [Client],
        tenant: &TenantId,
        start: Start,
        start_ms: u64,
        inherited: &Variables<'s>,
    ) -> Result<(), Violation> {
        for client in clients {
            let is_silent = self.rng.below(1_000_000) as f64 >= client.chance * 1e6;
            if is_silent {
                continue;
            }

            for _ in 0..self.rng.within(1, client.times) {
                let after_ms = self.simulation.delay_ms(client, &mut self.rng);
                let mut variables = inherited.clone();
                variables.insert("tenant_id", json!(tenant));
                let message =
                    self.message(client, start_ms + after_ms, &mut variables).map_err(|detail| {
                        let title = format!("the simulation cannot make {}", client.sends);
                        Violation::new(title, client.location.clone()).with(detail)
                    })?;

                let accepted = Start::Accepted(self.requests.len());
                self.requests.push(Request { tenant: tenant.clone(), message, start, after_ms });
                self.add(&client.then, tenant, accepted, start_ms + after_ms, &variables)?;
            }
        }
        Ok(())
    }

    /// Makes the next message of a client, and adds its id and its choices to `variables`.
    fn message(
        &mut self,
        client: &'s Client,
        at_ms: u64,
        variables: &mut Variables<'s>,
    ) -> Result<Message, String> {
        self.count += 1;
        let now = Wall::from_ms(self.simulation.at.as_ms() + at_ms);
        variables.extend([("n", json!(self.count)), ("now", json!(now.rfc3339()))]);
        variables.entry("id").or_insert_with(|| json!(format!("{}-{}", client.sends.owner, self.count)));

        for (name, choice) in &client.choose {
            let value = match choice {
                Choice::OneOf(values) => self.rng.pick(values).clone(),
                Choice::Between(min, max) => json!(between(&mut self.rng, *min, *max)),
            };
            variables.insert(name, value);
        }

        let id = match &client.id {
            Id::Implied => variables["id"].clone(),
            Id::Shared => json!(self.rng.pick(&payloads::WORDS)),
            Id::Written(template) => fill("id", template, variables)?,
        };
        let id = EntityId::parse(id.as_str().ok_or_else(|| format!("`id`: {id} is not a string"))?);
        let id = id.map_err(|error| format!("`id`: {error}"))?;
        variables.insert("id", json!(id));

        let payload = match &client.payload {
            Payload::None => Value::Null,
            Payload::Written(template) => fill("payload", template, variables)?,
            Payload::Generated(schema) => {
                let generated =
                    payloads::generate(schema, &self.simulation.app.schema_files, now, &mut self.rng);
                let advice = "add `examples` to it, or write `payload`";
                let generated = generated.map_err(|error| {
                    format!("no generated payload matches the schema ({error}): {advice}")
                })?;

                let aggregate = self.simulation.app.aggregates.get(&client.sends.owner);
                payloads::mark(generated, aggregate.map_or(&[], |aggregate| &aggregate.personal), schema)
            }
        };

        let caller =
            match client.caller.as_ref().map(|template| fill("caller", template, variables)).transpose()? {
                Some(Value::String(caller)) => Some(caller),
                Some(other) => return Err(format!("`caller`: {other} is not a string")),
                None => None,
            };
        Ok(Message { of: client.sends.clone(), id, payload, caller })
    }
}

fn fill(field: &str, template: &ValueTemplate, variables: &Variables<'_>) -> Result<Value, String> {
    let inputs: Vec<_> = variables.iter().map(|(name, value)| (*name, value)).collect();
    template.run(&inputs, &mut Gas::new(GAS_MAX_DEFAULT)).map_err(|error| format!("`{field}`: {error}"))
}
