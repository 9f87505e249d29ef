//! Which definition an effect uses after its manifest has changed.

use super::operate::{is_conflict, operate, operator_input, retry};
use super::{
    Config, LIMITS, Limits, Output, TestRunner, charge, config, harness, key, no_response, not_sent, only,
    received,
};
use crate::effect::Pins;
use crate::effect::operate::Verb;
use crate::shop::{shop_files, shop_with};
use cloudlysis_machine::operator::Reason;
use cloudlysis_machine::testkit::Harness;
use cloudlysis_machine::wire::envelope::{EffectCommand, EffectPin};
use std::sync::Arc;

fn pinned(id: &str, pin: &str) -> EffectCommand {
    let command = charge(id);
    let definition = config().definitions[&command.effect].hash.clone();
    EffectCommand { pin: Some(EffectPin { id: pin.to_owned(), definition }), ..command }
}

fn roomy() -> Config {
    Config { limits: Limits { in_flight_max: 3, ..LIMITS }, ..config() }
}

/// The same store with an edit in the manifest of the charge. Only the pin `kept` stays current.
fn deploy(harness: Harness<TestRunner>, (from, to): (&str, &str), more: &str) -> Harness<TestRunner> {
    let path = "effects/charge_card.yaml";
    let manifest = shop_files().into_iter().find(|file| file.path == path).expect("a file").text;
    let definitions = shop_with(&[(path, &(manifest.replace(from, to) + more))]).effects;
    let pins = Pins { current: ["kept".to_owned()].into(), ..Pins::default() };
    Harness::with(harness.store, Config { definitions, pins, ..roomy() })
}

/// Whether a call in doubt, an unsent one with a current pin, and an unsent one with an earlier pin keep their requests.
fn unchanged_requests(more: &str) -> [bool; 3] {
    let mut harness = Harness::new(roomy());
    let first = [("w-1", "kept"), ("w-2", "kept"), ("w-3", "replaced")]
        .map(|(id, pin)| only(harness.turn([received(pinned(id, pin))])));
    harness.turn([no_response(&first[0]), not_sent(&first[1], false), not_sent(&first[2], false)]);

    let mut harness = deploy(harness, ("/charges", "/other"), more);
    let mut calls = [harness.run_due_timers(), harness.advance(1_000)].concat();
    first.map(|first| {
        let at = calls.iter().position(|call| key(call) == key(&first)).expect("a call");
        let [Output::Execute { request: before, .. }, Output::Execute { request, .. }] =
            [first, calls.remove(at)];
        request == before
    })
}

#[test]
pub(super) fn a_call_follows_a_changed_effect_unless_it_is_in_doubt_or_its_pin_has_changed() {
    assert_eq!(unchanged_requests(""), [true, false, true], "INV-DEP-4");
    assert_eq!(unchanged_requests("auto_migrate: true\n"), [true, false, false], "INV-DEP-4");
}

#[test]
fn a_call_whose_definition_is_unknown_is_parked_until_it_is_migrated() {
    let unknown = EffectPin { id: "replaced".to_owned(), definition: "gone".to_owned() };
    for pin in [Some(unknown), None] {
        // An earlier release has guarded the calls of this effect, which had no pins.
        let mut config = config();
        let definition =
            config.definitions.get_mut(&"charge_card".parse().expect("a name")).expect("an effect");
        Arc::make_mut(definition).has_renamed_field = pin.is_none();
        let mut harness: Harness<TestRunner> = Harness::with(harness().store, config);

        assert_eq!(harness.turn([received(EffectCommand { pin, ..charge("w-1") })]), []);
        assert_eq!(harness.turn([operator_input("w-1", retry(false))]), []);

        let reason = Reason::parse("the current one is right").expect("a reason");
        harness.turn([operator_input("w-1", Verb::Migrate { force: false, reason })]);
        only(harness.turn([operator_input("w-1", retry(false))]));
    }
}

#[test]
fn a_migration_needs_force_if_the_payload_was_written_and_is_read_in_another_way() {
    let is_refused = |pin, edit, force| {
        let mut harness = Harness::new(roomy());
        let call = only(harness.turn([received(pinned("w-1", pin))]));
        harness.turn([no_response(&call)]);

        let reason = Reason::parse("because").expect("a reason");
        let (response, _) = operate(&mut deploy(harness, edit, ""), "w-1", Verb::Migrate { force, reason });
        assert!(is_conflict(&response, "--force") || response.as_ref().is_ok_and(|effect| effect.changed));
        response.is_err()
    };
    let in_euros = ("payload.cents", "payload.cents * 100");

    assert!(is_refused("replaced", in_euros, false));
    assert!(!is_refused("replaced", in_euros, true));
    assert!(!is_refused("kept", in_euros, false));
    assert!(!is_refused("replaced", ("/charges", "/other"), false));
}
