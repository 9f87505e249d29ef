//! The plan of a world with the hotel, whose guests are erased. Its manifests are in `hotel/`.
//!
//! A guest is erased before its saga has started, while that is open, or after it has finished.
//!
//! Limit: the earlier events stay in the stream. An adapter deletes them, and worlds do not run it.

use crate::workload::tenant;
use cloudlysis_core::aggregate::AggregateKey;
use cloudlysis_core::wire::id::{EntityId, Name};
use cloudlysis_io_sim::rng::Rng;

/// The names of the aggregate, the saga and the view.
pub const GUEST: &str = "guest";
pub const VISIT: &str = "visit";
pub const GUESTS: &str = "guests";

/// A guest, as its client plans it. The times are in milliseconds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Guest {
    /// The tenants use the same ids.
    pub key: AggregateKey,
    /// It is unique among all guests.
    pub email: String,
    pub arrives_at_ms: u64,
    /// The time from the arrival to a command that is refused.
    pub complains_after_ms: u64,
    /// The time from the arrival to the erasure.
    pub erased_after_ms: Option<u64>,
    /// Whether its saga fails on the arrival, which is then a dead letter until the erasure.
    pub fails: bool,
}

impl Guest {
    #[must_use]
    pub fn draw(rng: &mut Rng, number: u64, tenants: u64) -> Self {
        let key = AggregateKey {
            tenant: tenant(number % tenants),
            kind: Name::parse(GUEST).expect("a name"),
            id: EntityId::parse(&format!("g.{}", number / tenants)).expect("an id"),
        };
        let latest_ms = *rng.pick(&[10, 3_000, 20_000]);
        let arrives_at_ms = rng.within(0, 4_000);
        let complains_after_ms = rng.within(0, latest_ms);
        let erased_after_ms = (!rng.one_in(3)).then(|| rng.within(0, latest_ms));

        Self {
            key,
            email: format!("guest-{number}@example.com"),
            arrives_at_ms,
            complains_after_ms,
            erased_after_ms,
            fails: erased_after_ms.is_some() && number % 4 == 2,
        }
    }
}
