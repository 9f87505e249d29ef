//! Which definition an effect uses after its manifest has changed.

use super::operate::{operator_input, retry};
use super::{
    Config, Output, TestRunner, charge, config, harness, key, no_response, not_sent, only, received,
};
use crate::effect::operate::Verb;
use crate::shop::{shop_files, shop_with};
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::testkit::Harness;
use cloudlysis_manifest::manifest::RenamedField;
use std::sync::Arc;

#[test]
pub(super) fn only_a_call_in_doubt_keeps_its_request() {
    let mut harness = harness();
    let in_doubt = only(harness.turn([received(charge("w-1"))]));
    let unsent = only(harness.turn([received(charge("w-2"))]));
    harness.turn([no_response(&in_doubt), not_sent(&unsent, false)]);

    let path = "effects/charge_card.yaml";
    let manifest = shop_files().into_iter().find(|file| file.path == path).expect("a file").text;
    let definitions = shop_with(&[(path, &manifest.replace("/charges", "/other"))]).effects;
    let mut harness: Harness<TestRunner> = Harness::with(harness.store, Config { definitions, ..config() });

    let calls = [harness.run_due_timers(), harness.advance(1_000)].concat();
    let is_unchanged = |first: &Output| {
        let Output::Execute { request: before, .. } = first;
        let Output::Execute { request, .. } =
            calls.iter().find(|call| key(call) == key(first)).expect("a call");
        request == before
    };
    assert_eq!([&in_doubt, &unsent].map(is_unchanged), [true, false], "INV-DEP-4");
}

#[test]
fn a_call_with_the_old_name_of_a_field_is_parked_until_it_is_migrated() {
    let mut config = config();
    let effect = "charge_card".parse().expect("a name");
    let definition = Arc::make_mut(config.definitions.get_mut(&effect).expect("an effect"));
    definition.renamed_fields.push(RenamedField { effect, old: "cents".into(), new: "amount".into() });
    let mut harness: Harness<TestRunner> = Harness::with(harness().store, config);

    assert_eq!(harness.turn([received(charge("w-1"))]), []);
    assert_eq!(harness.turn([operator_input("w-1", retry(false))]), []);

    let reason = Reason::parse("the default is right").expect("a reason");
    harness.turn([operator_input("w-1", Verb::Migrate { reason })]);
    only(harness.turn([operator_input("w-1", retry(false))]));
}
