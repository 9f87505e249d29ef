//! Errors in the files of simulations and of saved worlds, and the example in the manual.

use super::{Example, passes};
use crate::simulation::{Profile, Simulation};
use crate::{Invalid, Location};
use cloudlysis_core::manifest::SourceFile;
use cloudlysis_core::manifest::json_schema::schema;
use cloudlysis_core::program::payload::PayloadSchema;
use cloudlysis_core::quick_or_full;
use cloudlysis_core::source::yaml;
use cloudlysis_io_sim::rng::Rng;
use std::collections::BTreeMap;

const MANUAL: &str = include_str!("../../../../../../docs/guides/simulate.md");

fn file(text: &str) -> SourceFile {
    SourceFile { path: "simulation/orders.yaml".to_owned(), text: text.to_owned() }
}

fn messages(Invalid { errors, files }: Invalid) -> String {
    let lines = errors.iter().map(|error| {
        let file = files.iter().find(|file| file.path == error.file).expect("its file");
        format!(
            "{}: {} ({})\n",
            Location::of(file, error.span).line,
            error.message,
            error.help.as_deref().unwrap_or("-")
        )
    });
    lines.collect()
}

#[test]
fn every_error_of_a_simulation_is_reported_with_its_line() {
    let text = "\
simulation: orders
tenants: [acme, 'a b']
given: [{ command: stock.add }]
clients:
  - { command: order.plac }
  - { command: order.place, chance: 30, within: 5, choose: { qty: { min: 3, max: 1 }, id: [a] } }
  - { event: order.order_placed, payload: { qty: = qyt } }
  - { command: order.cancel, times: 100, then: [{ command: order.cancel, times: 100 }] }
services:
  charge: {}
  charge_card: { keys: never, faults: [timeout], answer: { sucess: {} } }
always: [stok.on_hand > 0, size(effects.charge) > 0, order.sku == stock.id]
eventualy: true
allow: { waiting: [order] }
limits: { outage: 24h }
at: 2600-01-01T00:00:00Z
";
    let shop = Example::named("shop");
    let invalid = Simulation::load(&shop.app(), &shop.manifests, &[file(text)]).expect_err("errors");
    insta::assert_snapshot!("errors_of_a_simulation", messages(invalid));
}

#[test]
fn errors_of_a_saved_world_are_reported() {
    let tests = [
        "- { test: a, simulation: order }",
        "- { test: a, simulation: orders, faults: [{ fault: lost, request: checkout/a/pay, tenant: acme }] }",
        "- { test: a, simulation: orders, requests: [{ command: order.cancel, id: a }] }",
        "- { test: a, simulation: orders, faults: [{ fault: crash }, { fault: lag }, { fault: lost, request: a, at: 1s }] }",
    ];
    let shop = Example::named("shop");
    insta::assert_snapshot!(
        "errors_of_a_saved_world",
        tests.map(|test| messages(shop.suite(test).expect_err(test))).concat()
    );
}

#[test]
fn damaged_files_cause_errors_and_no_panic() {
    let shop = Example::named("shop");
    let (app, rng) = (shop.app(), &mut Rng::new(1));
    let words: Vec<&str> = shop.simulations[0].text.split_inclusive([' ', '\n']).collect();
    let mut valid = 0;
    for _ in 0..150 {
        let mut damaged = words.clone();
        let other = *rng.pick(&words);
        damaged[rng.below(words.len() as u64) as usize] =
            *rng.pick(&[other, "", "[] ", "{} ", "-1 ", "null\n", "é "]);
        if let Ok(simulations) = Simulation::load(&app, &shop.manifests, &[file(&damaged.concat())]) {
            drop(simulations[0].scenario(1, Profile::Contract));
            valid += 1;
        }
    }
    assert!((10..140).contains(&valid), "{valid} files were valid");
}

#[test]
fn the_examples_in_the_manual_pass_and_match_the_schema_for_editors() {
    let blocks = MANUAL.split("```yaml\n").skip(1).filter_map(|rest| rest.split("```").next());
    let (tests, parts): (Vec<&str>, Vec<&str>) = blocks.partition(|block| block.starts_with("- test:"));
    let example = Example { simulations: vec![file(&parts.concat())], ..Example::named("shop") };
    passes(&example.simulation(), quick_or_full(10, 50), Profile::Contract);
    assert_eq!(example.run_saved(tests[0]), None);
    assert!(example.planted("oversell").failure().is_minimal);
    let schema = PayloadSchema::compile(schema(), &BTreeMap::new()).expect("a schema");
    for text in [parts.concat(), tests.concat()] {
        assert_eq!(schema.errors(&yaml::parse("manual", &text).expect("YAML").to_json()), []);
    }
}
