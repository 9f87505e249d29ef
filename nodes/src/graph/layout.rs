//! Gives each part of a graph its place. Edges connect only neighbouring columns, so no edge crosses a box.
//!
//! ```text
//! views ◄── aggregates: commands ◄── sagas, schedules ──► effects
//!                       events   ──►
//! ```
//!
//! Aggregates are placed from the top. Every other box is as near as possible to the parts that it is connected with.

use super::{Graph, Kind, Part};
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

#[derive(Debug, Serialize)]
pub(crate) struct Diagram {
    pub(super) name: Name,
    pub(super) width: usize,
    pub(super) height: usize,
    pub(super) boxes: Vec<Placed>,
    pub(super) edges: Vec<Edge>,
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
        Kind::View => 0,
        Kind::Aggregate | Kind::Command | Kind::Event => 1,
        Kind::Saga | Kind::Schedule => 2,
        Kind::Effect => 3,
    }
}

impl Placed {
    const fn middle(&self) -> usize {
        self.y + self.height / 2
    }

    fn path_to(&self, to: &Self) -> String {
        let (right, to_right, (y, to_y)) =
            (self.x + self.width, to.x + to.width, (self.middle(), to.middle()));
        // Edges arrive above those that leave, so that their arrows stay visible.
        let to_y = if to.part.kind == Kind::Saga { to_y - BOX_HEIGHT / 4 } else { to_y };
        let (x, to_x, bend) = match self.x.cmp(&to.x) {
            std::cmp::Ordering::Less => (right, to.x, right.midpoint(to.x)),
            std::cmp::Ordering::Greater => (self.x, to_right, self.x.midpoint(to_right)),
            std::cmp::Ordering::Equal => (right, to_right, right + COLUMN_GAP / 2),
        };
        format!("M{x} {y}C{bend} {y} {bend} {to_y} {to_x} {to_y}")
    }
}

impl Diagram {
    pub(crate) fn of(graph: &Graph) -> Self {
        let mut widths = [0; 4];
        for Part { kind, aggregate, name } in &graph.parts {
            let extra = if aggregate.is_some() { ROW_EXTRA } else { 2 * MARGIN };
            let width = name.as_str().len().max(kind.as_str().len()) * CHARACTER + extra;
            widths[column(*kind)] = width.max(widths[column(*kind)]);
        }
        let left = |column: usize| {
            MARGIN
                + widths[..column]
                    .iter()
                    .filter(|width| **width > 0)
                    .map(|width| width + COLUMN_GAP)
                    .sum::<usize>()
        };
        let place = |part: &Part| {
            let (column, height) =
                (column(part.kind), if part.aggregate.is_some() { ROW_HEIGHT } else { BOX_HEIGHT });
            Placed { part: part.clone(), x: left(column), y: 0, width: widths[column], height }
        };
        let mut boxes: Vec<Placed> = graph.parts.iter().map(place).collect();
        let positions: BTreeMap<&Part, usize> = graph.parts.iter().zip(0..).collect();
        let links: Vec<_> = graph.edges.iter().map(|(from, to)| (positions[from], positions[to])).collect();
        let mut bottom = 0;
        for placed in boxes.iter_mut().filter(|placed| column(placed.part.kind) == 1) {
            placed.y = if placed.part.kind == Kind::Aggregate { bottom + BOX_GAP } else { bottom };
            bottom = placed.y + placed.height;
        }
        for (own, beside) in [(0, 1), (2, 1), (3, 2)] {
            place_column(&mut boxes, &links, own, beside);
        }
        let edge = |&(from, to): &(usize, usize)| Edge { from, to, path: boxes[from].path_to(&boxes[to]) };
        let right = boxes.iter().map(|placed| placed.x + placed.width).max().unwrap_or_default();
        let has_loop = widths[3] == 0 && links.iter().any(|&(from, to)| boxes[from].x == boxes[to].x);
        Self {
            name: graph.name.clone(),
            width: right + if has_loop { COLUMN_GAP / 2 } else { MARGIN },
            height: boxes.iter().map(|placed| placed.y + placed.height).max().unwrap_or_default() + BOX_GAP,
            edges: links.iter().map(edge).collect(),
            boxes,
        }
    }
}

/// Puts each box of a column at the mean height of its neighbours in the column `beside`, or below the previous box.
fn place_column(boxes: &mut [Placed], links: &[(usize, usize)], own: usize, beside: usize) {
    let mut sums = vec![(0_usize, 0); boxes.len()];
    for (one, other) in links.iter().flat_map(|&(from, to)| [(from, to), (to, from)]) {
        if column(boxes[other].part.kind) == beside {
            sums[one] = (sums[one].0 + boxes[other].middle(), sums[one].1 + 1);
        }
    }
    let in_column = (0..boxes.len()).filter(|at| column(boxes[*at].part.kind) == own);
    let mut wanted: Vec<_> =
        in_column.map(|at| (sums[at].0.checked_div(sums[at].1).unwrap_or(0), at)).collect();
    wanted.sort_unstable();
    let mut bottom = 0;
    // Boxes that want the same height are centred around it.
    for group in wanted.chunk_by(|a, b| a.0 == b.0) {
        let top = group[0].0.saturating_sub((group.len() * (BOX_HEIGHT + BOX_GAP) - BOX_GAP) / 2);
        for (_, at) in group {
            boxes[*at].y = top.max(bottom + BOX_GAP);
            bottom = boxes[*at].y + BOX_HEIGHT;
        }
    }
}
