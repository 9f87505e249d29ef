//! The templates: folders in `nodes/templates`, included in the program. A test compares these lists with the folders.

use crate::cli::Template;

/// Paths and texts of files.
pub(super) type Files = &'static [(&'static str, &'static str)];

macro_rules! files {
    ($folder:literal: $($file:literal),+ $(,)?) => {
        &[$(($file, include_str!(concat!("../../../templates/", $folder, "/", $file)))),+]
    };
}

/// The files that all applications have.
pub(super) const WORKSPACE: Files =
    files!("workspace": ".gitignore", ".vscode/extensions.json", ".vscode/settings.json");

const MINIMAL: Files = files!(
    "minimal": "README.md", "aggregates/task.yaml", "app.yaml", "projections/tasks.yaml",
    "simulation/tasks.yaml", "tests/task.yaml",
);

const PAYMENT: Files = files!(
    "payment": "README.md", "aggregates/payment.yaml", "app.yaml", "definitions.yaml",
    "effects/authorise_card.yaml", "effects/capture_card.yaml", "effects/void_card.yaml",
    "projections/payments.yaml", "sagas/collect.yaml", "simulation/payments.yaml", "tests/payment.yaml",
);

const SHOP: Files = files!(
    "shop": "README.md", "aggregates/order.yaml", "aggregates/stock.yaml", "app.yaml", "definitions.yaml",
    "effects/charge_card.yaml", "projections/articles.yaml", "projections/orders.yaml", "sagas/checkout.yaml",
    "schemas/order.yaml", "schemas/reservation.yaml", "simulation/orders.yaml", "tests/checkout.yaml",
);

/// The name of a template, and its files.
pub(super) const fn of(template: Template) -> (&'static str, Files) {
    match template {
        Template::Minimal => ("minimal", MINIMAL),
        Template::Payment => ("payment", PAYMENT),
        Template::Shop => ("shop", SHOP),
    }
}
