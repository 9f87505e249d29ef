//! Rules that read named queries.

use super::{Example, Profile, Simulation, passes};

const FILE: &str = "simulation/transfers.yaml";
const QUERIES: &str = "queries:
  all: { view: balances, totals: count() }
  found: { view: balances, filter: words(owner).match('SEC') }
values:";

fn bank_with(when: &str, rule: &str) -> Example {
    Example::named("bank").with(FILE, "values:", QUERIES).with(FILE, when, &format!("{when}\n  mine: {rule}"))
}

#[test]
fn a_rule_reads_the_rows_and_groups_of_queries() {
    let right =
        "queries.all[0].totals['count()'] == 3 && queries.found.map(one, one.row.owner) == ['second']";
    passes(&bank_with("eventually:", right).simulation(), 5, Profile::Contract);

    let story = bank_with("eventually:", "size(queries.found) == 3").failure().story.to_string();
    assert!(story.contains("eventually: mine"), "{story}");
}

#[test]
fn mistakes_with_queries_are_named() {
    for (when, rule, expected) in [
        ("always:", "size(queries.found) < 3", "`always` cannot read `queries`"),
        ("eventually:", "size(queries.fuond) < 3", "`fuond`"),
    ] {
        let example = bank_with(when, rule);
        let invalid = Simulation::load(&example.app(), &example.manifests, &example.simulations)
            .map(drop)
            .expect_err(rule);
        assert!(invalid.errors[0].message.contains(expected), "{:?}", invalid.errors);
    }
}
