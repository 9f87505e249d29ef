//! Gives each part of a graph its place. Edges connect only neighbouring columns, so no edge crosses a box.
//!
//! ```text
//! views ◄── aggregates: commands ◄── sagas, schedules ──► effects, reads
//!                       events   ──►
//! ```
//!
//! Aggregates are placed from the top. Every other box is as near as possible to the parts that it is connected with.

use super::outline::Outline;
use super::{Graph, Kind, Part};
use cloudlysis_core::CollectTree;
use cloudlysis_core::wire::id::Name;
use serde::Serialize;
use std::collections::BTreeMap;

/// All lengths are in pixels. The font is monospace, so the width of a name follows from its length.
const CHARACTER: usize = 8;
const MARGIN: usize = 12;
const COLUMN_GAP: usize = 110;
const BOX_GAP: usize = 18;
const BOX_HEIGHT: usize = 42;
const ROW_HEIGHT: usize = 22;
/// The width of the kind beside the name of a command or an event, and of the padding.
const ROW_EXTRA: usize = 84;

/// The columns, from left to right.
const VIEWS: usize = 0;
const AGGREGATES: usize = 1;
const SAGAS: usize = 2;
const EFFECTS: usize = 3;

#[derive(Debug, Serialize)]
pub struct Diagram {
    pub(super) name: Name,
    pub(super) width: usize,
    pub(super) height: usize,
    pub(super) boxes: Vec<Placed>,
    pub(super) edges: Vec<Edge>,
    /// What happens inside each saga. It has no positions.
    sagas: BTreeMap<Name, Outline>,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Placed {
    #[serde(flatten)]
    pub(super) part: Part,
    pub(super) x: usize,
    pub(super) y: usize,
    pub(super) width: usize,
    pub(super) height: usize,
}

#[derive(Debug, Serialize)]
pub(super) struct Edge {
    /// Positions in `boxes`.
    pub(super) from: usize,
    pub(super) to: usize,
    /// An SVG path.
    pub(super) path: String,
}

const fn column(kind: Kind) -> usize {
    match kind {
        Kind::View => VIEWS,
        Kind::Aggregate | Kind::Command | Kind::Event => AGGREGATES,
        Kind::Saga | Kind::Schedule | Kind::Webhook => SAGAS,
        Kind::Effect | Kind::ViewRead | Kind::AggregateRead => EFFECTS,
    }
}

impl Placed {
    const fn middle(&self) -> usize {
        self.y + self.height / 2
    }

    /// The SVG path of an edge: a curve between the facing sides of two boxes. Within a column, it is a loop on the right.
    fn path_to(&self, to: &Self) -> String {
        let right = self.x + self.width;
        let to_right = to.x + to.width;
        let y = self.middle();
        // Edges arrive above those that leave, so that their arrows stay visible.
        let to_y = if to.part.kind == Kind::Saga { to.middle() - BOX_HEIGHT / 4 } else { to.middle() };

        let (x, to_x, bend) = match self.x.cmp(&to.x) {
            std::cmp::Ordering::Less => (right, to.x, right.midpoint(to.x)),
            std::cmp::Ordering::Greater => (self.x, to_right, self.x.midpoint(to_right)),
            std::cmp::Ordering::Equal => (right, to_right, right + COLUMN_GAP / 2),
        };
        format!("M{x} {y}C{bend} {y} {bend} {to_y} {to_x} {to_y}")
    }
}

impl Diagram {
    /// Places the parts of a graph in columns, and computes the paths of its edges.
    pub fn of(graph: &Graph) -> Self {
        let widths = column_widths(graph);
        let place = |part: &Part| {
            let column = column(part.kind);
            let used_before = widths[..column].iter().filter(|width| **width > 0);
            let x = MARGIN + used_before.map(|width| width + COLUMN_GAP).sum::<usize>();
            let height = if part.aggregate.is_some() { ROW_HEIGHT } else { BOX_HEIGHT };
            Placed { part: part.clone(), x, y: 0, width: widths[column], height }
        };
        let mut boxes: Vec<Placed> = graph.parts.iter().map(place).collect();
        let positions: BTreeMap<&Part, usize> = graph.parts.iter().zip(0..).collect_tree();
        let links: Vec<_> = graph.edges.iter().map(|(from, to)| (positions[from], positions[to])).collect();

        // Each other column follows a neighbour that is placed already.
        place_aggregates(&mut boxes);
        for (own, beside) in [(VIEWS, AGGREGATES), (SAGAS, AGGREGATES), (EFFECTS, SAGAS)] {
            place_column(&mut boxes, &links, own, beside);
        }

        let edge = |&(from, to): &(usize, usize)| Edge { from, to, path: boxes[from].path_to(&boxes[to]) };
        let right = boxes.iter().map(|placed| placed.x + placed.width).max().unwrap_or_default();
        // An edge from a schedule to a saga needs room on the right, unless the column of effects is there.
        let has_loop = widths[EFFECTS] == 0 && links.iter().any(|&(from, to)| boxes[from].x == boxes[to].x);
        Self {
            name: graph.name.clone(),
            width: right + if has_loop { COLUMN_GAP / 2 } else { MARGIN },
            height: boxes.iter().map(|placed| placed.y + placed.height).max().unwrap_or_default() + BOX_GAP,
            edges: links.iter().map(edge).collect(),
            boxes,
            sagas: graph.sagas.clone(),
        }
    }
}

/// The width of the widest box in each column; 0 if the column is empty.
fn column_widths(graph: &Graph) -> [usize; 4] {
    let mut widths = [0; 4];
    for Part { kind, aggregate, name } in &graph.parts {
        let extra = if aggregate.is_some() { ROW_EXTRA } else { 2 * MARGIN };
        let width = name.as_str().len().max(kind.as_str().len()) * CHARACTER + extra;
        widths[column(*kind)] = width.max(widths[column(*kind)]);
    }
    widths
}

/// Stacks the aggregates from the top, each with its commands and events directly below it.
fn place_aggregates(boxes: &mut [Placed]) {
    let mut bottom = 0;
    for placed in boxes.iter_mut().filter(|placed| column(placed.part.kind) == AGGREGATES) {
        placed.y = if placed.part.kind == Kind::Aggregate { bottom + BOX_GAP } else { bottom };
        bottom = placed.y + placed.height;
    }
}

/// Puts each box of a column at the mean height of its neighbours in the column `beside`, or below the previous box.
fn place_column(boxes: &mut [Placed], links: &[(usize, usize)], own: usize, beside: usize) {
    // For each box: the sum of the heights of its neighbours, and their number.
    let mut sums = vec![(0_usize, 0); boxes.len()];
    for (one, other) in links.iter().flat_map(|&(from, to)| [(from, to), (to, from)]) {
        if column(boxes[other].part.kind) == beside {
            let (sum, count) = &mut sums[one];
            *sum += boxes[other].middle();
            *count += 1;
        }
    }

    // A child saga without neighbours there stands beside its parent.
    for &(parent, child) in links {
        if column(boxes[parent].part.kind) == column(boxes[child].part.kind) && sums[child].1 == 0 {
            sums[child] = sums[parent];
        }
    }

    let mean_height = |index: usize| {
        let (sum, count) = sums[index];
        sum.checked_div(count).unwrap_or(0)
    };
    let in_column = (0..boxes.len()).filter(|index| column(boxes[*index].part.kind) == own);
    let mut wanted: Vec<(usize, usize)> = in_column.map(|index| (mean_height(index), index)).collect();
    wanted.sort_unstable();

    let mut bottom = 0;
    // Boxes that want the same height are centred around it.
    for group in wanted.chunk_by(|(height, _), (next_height, _)| height == next_height) {
        let (middle, _) = group[0];
        let group_height = group.len() * (BOX_HEIGHT + BOX_GAP) - BOX_GAP;
        let top = middle.saturating_sub(group_height / 2);
        for &(_, index) in group {
            boxes[index].y = top.max(bottom + BOX_GAP);
            bottom = boxes[index].y + BOX_HEIGHT;
        }
    }
}
