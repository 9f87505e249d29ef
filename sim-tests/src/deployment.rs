//! The deployments of a generated world: up to three changes, and perhaps a rollback.
//!
//! Each has its own random numbers. So `sim shrink` can remove one, and the others keep their times and their changes.

use crate::generated::changes::Change;
use crate::generated::{Feature, Shape};
use cloudlysis_core::Table;
use cloudlysis_io_sim::rng::Rng;

/// The most deployments in a world.
pub const DEPLOYMENTS_MAX: usize = 4;

/// Work waits in these tables, and in some of them only for a moment.
const WAITING_PLACES: [Table; 4] = [Table::Deferred, Table::Saga, Table::Outbox, Table::EffectOpen];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Deployment {
    /// From 1.
    pub number: usize,
    /// When its plan is made, in milliseconds. It waits for the deployment before it.
    pub at_ms: u64,
    /// The time from the plan to the switch.
    pub gap_ms: u64,
    /// The switch comes earlier, as soon as the runner writes a row of this table.
    pub switches_at: Option<Table>,
    /// `None` for a rollback.
    pub change: Option<Change>,
}

impl Deployment {
    pub fn draw_all(seed: u64, shape: &Shape) -> Vec<Self> {
        let rng = &mut Rng::new(seed).fork("planned deployments");
        let has_any = if shape.has(Feature::Payments) { !rng.one_in(8) } else { rng.one_in(2) };
        if !has_any {
            return Vec::new();
        }

        let changes = rng.within(1, 3) as usize;
        let rollback = rng.one_in(2).then(|| rng.within(2, changes as u64 + 1) as usize);

        let mut at_ms = 0;
        let draw = |number| {
            let rng = &mut rng.fork(&format!("deployment {number}"));
            let pause_ms_max = *rng.pick(&[500, 3_000, 6_000]);
            at_ms += rng.within(0, pause_ms_max);

            let switches_at = rng.one_in(2).then(|| *rng.pick(&WAITING_PLACES));
            let gap_ms = if switches_at.is_some() { 4_000 } else { *rng.pick(&[0, 0, 300, 3_000]) };
            let change = (rollback != Some(number)).then(|| Change::draw(shape, rng));
            Self { number, at_ms, gap_ms, switches_at, change }
        };
        (1..=changes + usize::from(rollback.is_some())).map(draw).collect()
    }
}
