//! What an erasure does to a view whose rows combine several aggregates, in words for `validate` and `plan`.

use super::projection::ON_ERASURE;
use super::{App, ProjectionDef};

impl ProjectionDef {
    /// What happens to its rows when an aggregate is erased. `None` if only the row of that aggregate is deleted.
    #[must_use]
    pub fn effect_of_erasure(&self) -> Option<String> {
        if self.has_row_per_aggregate() {
            return None;
        }

        let name = &self.name;
        let kinds = Vec::from_iter(self.aggregates().iter().map(|kind| format!("`{kind}`")));
        let erased = format!("an erased {}", kinds.join(" or "));
        if self.keeps_erased {
            return Some(format!(
                "view `{name}` keeps the events of {erased} until its next build, so its replicas may differ"
            ));
        }

        let effect = format!("view `{name}` is built again without the events of {erased}");
        Some(if kinds.len() > 1 && self.requires_rows() {
            format!("{effect}, and an event that needs a row from them becomes a dead letter")
        } else {
            effect
        })
    }
}

/// How a total can outlast an erasure.
#[must_use]
pub fn how_to_keep_totals() -> String {
    format!(
        "to keep a total, let a saga send each amount to an aggregate without personal data (recipe \"Totals that outlast an \
         erasure\"); `{ON_ERASURE}: keep` keeps the rows only on their replica"
    )
}

impl App {
    /// One line for each view that an erasure changes beyond one row, and then the remedy.
    #[must_use]
    pub fn advice_for_erasures(&self) -> Vec<String> {
        let mut advice =
            Vec::from_iter(self.projections.values().filter_map(|view| view.effect_of_erasure()));
        if !advice.is_empty() {
            advice.push(how_to_keep_totals());
        }
        advice
    }
}
