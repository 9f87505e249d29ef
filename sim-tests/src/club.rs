//! The plan of a world with the club: an application with deadlines, signals and renewals. Its manifests are in `club/`.
//!
//! | what happens | what it tests |
//! |---|---|
//! | members pay or are waived before and after their deadlines | the order of timers and messages |
//! | nodes and the broker are down for longer than a deadline | the same, with a backlog |
//! | a command fails, or a payment names no member | timers and messages behind dead letters |
//! | a host is broken, one inbox fails, a key has expired | circuit breakers |
//! | the store of the runner is lost | a recovery adds nothing to a finished instance |
//!
//! The world carries out this plan, and the oracles compare the results with it.

use crate::node_id::NodeId;
use crate::workload::tenant;
use cloudlysis_core::wire::id::{EntityId, TenantId};
use cloudlysis_io_sim::rng::Rng;
use serde_json::{Value, json};

/// The type of the club's aggregate.
pub const MEMBER: &str = "member";
/// The saga with a run for each month.
pub const DUES: &str = "dues";
/// The saga that starts once, and has no last command.
pub const TRIAL: &str = "trial";
/// The saga whose payment depends on the result of a call. It tests a recovery, so it runs only in worlds that lose the runner.
pub const PERMIT: &str = "permit";
pub const SAGAS: [&str; 4] = [DUES, TRIAL, "locker", PERMIT];
pub const EFFECTS: [&str; 2] = ["notify", "notify_once"];

/// The host that is broken for a while, and one that is healthy.
pub const BROKEN_HOST: &str = "broken.example";
const HEALTHY_HOST: &str = "healthy.example";
/// The inbox whose calls get the status 500 for a while.
pub const FAILING_INBOX: &str = "failing";
/// The inbox that would move a call to another path.
pub const MOVING_INBOX: &str = "..";

/// A member, as its client plans it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Member {
    pub tenant: TenantId,
    /// The tenants use the same ids.
    pub id: EntityId,
    /// Where its calls go, and its level.
    pub contact: Value,
    pub months: Vec<Month>,
    /// The signal that ends its trial is sent this long after the first bill, in milliseconds.
    pub approved_after_ms: Option<u64>,
}

/// One renewal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Month {
    /// The time since the bill before it, in milliseconds. With zero, both are in one message.
    pub billed_after_ms: u64,
    pub response: Response,
    /// The time from the bill to the response, in milliseconds.
    pub responds_after_ms: u64,
}

/// What a member does about a bill.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Response {
    Nothing,
    Payment,
    /// A payment that no saga can correlate.
    PaymentWithoutMember,
    /// A signal.
    Waiver,
}

/// A time in which a process is down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outage {
    /// `None` for the broker.
    pub node: Option<NodeId>,
    pub at_ms: u64,
    pub length_ms: u64,
}

/// The loss of the runner's store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Loss {
    pub at_ms: u64,
    /// When the backup is made that replaces the store. Without one, the runner starts with an empty store.
    pub backup_at_ms: Option<u64>,
}

/// Until when the receivers of calls have their troubles, in milliseconds since the start of the world.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Troubles {
    /// [`BROKEN_HOST`] answers 503.
    pub host_until_ms: u64,
    /// [`FAILING_INBOX`] answers 500.
    pub inbox_until_ms: u64,
    /// All hosts answer the calls of the default tenant with 401.
    pub key_until_ms: u64,
}

/// Everything that happens in the club. It is empty in a world with only the shop.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Club {
    pub members: Vec<Member>,
    pub outages: Vec<Outage>,
    pub troubles: Troubles,
    pub loss: Option<Loss>,
}

impl Club {
    /// Draws the members and the outages. `has_mistakes` allows inputs that need an operator.
    #[must_use]
    pub fn draw(rng: &mut Rng, tenants: u64, has_mistakes: bool) -> Self {
        let members =
            (0..rng.within(2, 5)).map(|number| Member::draw(rng, number, tenants, has_mistakes)).collect();
        let outages = (0..rng.within(0, 3)).map(|_| Outage::draw(rng)).collect();

        let mut until_ms = || if rng.one_in(3) { rng.within(4_000, 14_000) } else { 0 };
        let troubles =
            Troubles { host_until_ms: until_ms(), inbox_until_ms: until_ms(), key_until_ms: until_ms() };
        Self { members, outages, troubles, loss: None }
    }

    /// Adds the member to the payments that have none.
    pub fn name_all_members(&mut self) {
        let months = self.members.iter_mut().flat_map(|member| &mut member.months);
        for month in months.filter(|month| month.response == Response::PaymentWithoutMember) {
            month.response = Response::Payment;
        }
    }

    /// The time of the last outage or loss, in milliseconds. The world must not end before it.
    #[must_use]
    pub fn last_planned_ms(&self) -> u64 {
        let outages = self.outages.iter().map(|outage| outage.at_ms + outage.length_ms);
        outages.chain(self.loss.map(|loss| loss.at_ms + 1)).max().unwrap_or(0)
    }
}

impl Member {
    fn draw(rng: &mut Rng, number: u64, tenants: u64, has_mistakes: bool) -> Self {
        let host = if rng.one_in(4) { BROKEN_HOST } else { HEALTHY_HOST };
        let inbox = match rng.below(12) {
            0 if has_mistakes => MOVING_INBOX,
            1..=3 => FAILING_INBOX,
            _ => "front desk",
        };
        let mut contact = json!({ "host": host, "inbox": inbox });
        if !(has_mistakes && rng.one_in(8)) {
            contact["level"] = json!(1);
        }

        Self {
            tenant: tenant(number % tenants),
            id: EntityId::parse(&format!("p.{}", number / tenants)).expect("an id"),
            contact,
            months: (0..rng.within(1, 3)).map(|_| Month::draw(rng, has_mistakes)).collect(),
            approved_after_ms: rng.one_in(2).then(|| rng.within(100, 9_000)),
        }
    }
}

impl Month {
    fn draw(rng: &mut Rng, has_mistakes: bool) -> Self {
        let response = match rng.below(12) {
            0 if has_mistakes => Response::PaymentWithoutMember,
            1 | 2 => Response::Nothing,
            3..=5 => Response::Waiver,
            _ => Response::Payment,
        };
        let billed_after_ms = if rng.one_in(6) { 0 } else { rng.within(1, 5_000) };
        Self { billed_after_ms, response, responds_after_ms: rng.within(0, 6_000) }
    }
}

impl Outage {
    /// The deadlines of the club are between 0.3 and 3 seconds. Most outages are longer.
    pub(crate) fn draw(rng: &mut Rng) -> Self {
        let node = *rng.pick(&[Some(NodeId::Runner), Some(NodeId::Runner), Some(NodeId::Aggregate(0)), None]);
        Self { node, at_ms: rng.within(0, 9_000), length_ms: rng.within(1_500, 9_000) }
    }
}

impl Loss {
    /// Early losses meet open instances, and late ones only finished instances.
    #[must_use]
    pub fn draw(rng: &mut Rng) -> Self {
        let at_ms = rng.within(3_000, 25_000);
        Self { at_ms, backup_at_ms: rng.one_in(3).then(|| rng.within(1_000, at_ms - 1)) }
    }
}
