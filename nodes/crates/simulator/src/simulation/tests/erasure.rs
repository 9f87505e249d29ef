//! A simulation finds the personal values that survive an erasure, and names their paths.

use super::{Example, passes};
use crate::simulation::Profile;
use cloudlysis_core::InjectedFaults;
use cloudlysis_core::manifest::SourceFile;
use cloudlysis_core::registry::faults;

const SIMULATION: &str = "simulation/customers.yaml";

const INVOICE: &str = "
aggregate: invoice
initial_state: {}
commands: { write: { events: [{ type: written, payload: = command.payload }] } }
events: { written: {} }
";

const BILLING: &str = "
saga: billing
correlate: { customer.registered: event.aggregate_id }
starts_on: [customer.registered]
on_event:
  customer.registered:
    work: [{ name: write, command: { aggregate: invoice, id: = event.aggregate_id, name: write, payload: { to: = event.payload.email } } }]
  write.accepted: { complete: true }
";

const LETTERS: &str = "
projection: letters
on: { invoice.written: { view_id: event.aggregate_id, project: { view: = event.payload } } }
";

fn people() -> Example {
    Example::named("recipes/personal-data")
}

/// Its view `cities` is not built again after an erasure.
fn with_kept_cities() -> Example {
    let counts = "views.cities.map(row, row.registered).sum() == size(aggregates.customer)";
    people()
        .with("projections/cities.yaml", "\non:", "\non_erasure: keep\non:")
        .with(SIMULATION, counts, "'true'")
}

fn with_invoices() -> Example {
    let files = [
        ("aggregates/invoice.yaml", INVOICE),
        ("sagas/billing.yaml", BILLING),
        ("projections/letters.yaml", LETTERS),
    ];
    let mut example = people().with("app.yaml", "types: strict", "");
    example
        .manifests
        .extend(files.map(|(path, text)| SourceFile { path: path.to_owned(), text: text.to_owned() }));
    example
}

fn allowing(example: Example, names: &str) -> Example {
    example.with(SIMULATION, "clients:", &format!("allow: {{ kept: [{names}] }}\nclients:"))
}

#[test]
fn a_copy_is_found_with_its_path_unless_it_is_allowed() {
    let violation = allowing(with_invoices(), "invoice").failure().story.violation.expect("a violation");
    assert_eq!(violation.title, "projection letters keeps customer.email after its erasure");

    let path = Vec::from_iter(violation.details[0].split(" -> ").filter_map(|place| place.split('/').next()));
    let first = "The path of \"anna@example.com\": event registered of customer";
    assert_eq!(path, [first, "saga billing", "event written of invoice", "row letters"]);

    passes(&allowing(with_invoices(), "invoice, letters").simulation(), 5, Profile::Contract);
}

#[test]
fn a_generated_text_is_followed_into_a_view_that_keeps_its_rows() {
    let mut example =
        people().with("projections/cities.yaml", "set: {", "set: { last: = event.payload.email,");
    example.simulations.clear();
    passes(&example.simulation(), 5, Profile::Contract);

    let example = example.with("projections/cities.yaml", "\non:", "\non_erasure: keep\non:");
    let violation = example.failure().story.violation.expect("a violation");
    assert_eq!(violation.title, "projection cities keeps customer.email after its erasure");
}

#[test]
fn a_value_is_found_in_another_case_but_not_in_a_longer_word() {
    let upper = with_kept_cities().with(
        "projections/cities.yaml",
        "event.payload.city",
        "event.payload.email.upperAscii()",
    );
    assert!(
        upper.failure().story.violation.expect("a violation").title.starts_with("projection cities keeps")
    );

    passes(
        &with_kept_cities()
            .with(SIMULATION, "anna@example.com, city: Graz", "Graz1, city: Graz")
            .with("projections/cities.yaml", "event.payload.city", "event.payload.city + '12'")
            .simulation(),
        5,
        Profile::Contract,
    );
}

#[test]
fn a_runner_that_keeps_a_history_is_noticed() {
    let mut simulation = people().simulation();
    passes(&simulation, 5, Profile::Contract);

    simulation.injected = InjectedFaults::planted(faults::SAGA_ERASURE_KEEPS_HISTORY);
    let violation = super::explore(&simulation, 50, Profile::Contract)
        .failure
        .and_then(|failure| failure.story.violation);
    assert_eq!(violation.expect("a violation").title, "saga reminder keeps customer.email after its erasure");
}
