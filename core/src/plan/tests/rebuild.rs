//! Tests of the guards for definitions that a rebuild brings back.

use super::{MOVED_STEP, app_with, deploy, why_refused, why_refused_in, work_of};
use crate::manifest::App;
use crate::plan::{RebuildGuards, with_guards_after};

const NEW_STATE: (&str, &str) = ("job.funded: { state: {} }", "job.funded: { state: { is_new: true } }");

/// The first version, and a later one for each set of changes. Their plans see this number of instances of the first definition.
fn deployed(changes: &[&[(&str, &str)]], instances: u64) -> Vec<App> {
    let mut versions = vec![deploy(&app_with(&[]), &[], 0)];
    for changes in changes {
        versions.push(deploy(&versions[versions.len() - 1], changes, instances));
    }
    versions
}

fn for_rebuild(versions: &[App]) -> App {
    let mut guards = RebuildGuards::default();
    versions.windows(2).for_each(|pair| guards.add(&[&pair[0], &pair[1]]));
    versions[versions.len() - 1].with_unfit_since(guards.unfit_since)
}

/// Whether a rebuilt instance of the first definition refuses an event of each version, and a new event.
fn refusals(versions: &[App]) -> Vec<bool> {
    let app = for_rebuild(versions);
    let of_events = versions.iter().map(|version| Some(version.version())).chain([None]);
    of_events.map(|version| why_refused_in(&app, version).is_some()).collect()
}

#[test]
fn a_definition_is_unfit_from_the_deployment_on_that_it_has_missed() {
    let in_euros = [NEW_STATE, ("net: 900", "net: 9"), ("?net.orValue(0)", "?net.orValue(0) * 100")];
    let moved = [NEW_STATE, MOVED_STEP[0], MOVED_STEP[1]];

    for changes in [in_euros, moved] {
        let versions = deployed(&[&[NEW_STATE], &changes, &changes], 0);
        assert_eq!(why_refused(&versions[3]), None, "no plan has seen the definition");
        assert_eq!(refusals(&versions), [false, false, true, true, true]);
    }
}

#[test]
fn a_harmless_change_stops_no_rebuilt_instance() {
    let versions = deployed(&[&[NEW_STATE], &[NEW_STATE, ("net: 900", "net: 950")]], 0);
    assert_eq!(refusals(&versions), [false; 4]);
}

#[test]
fn only_the_events_before_a_rollback_are_refused() {
    assert_eq!(refusals(&deployed(&[&MOVED_STEP, &[]], 0)), [false, true, false, false]);
}

#[test]
fn what_a_deployer_has_accepted_also_holds_in_a_rebuild() {
    assert_eq!(refusals(&deployed(&[&MOVED_STEP], 1)), [false; 3]);
}

#[test]
fn a_store_keeps_the_guards_while_their_definition_has_instances() {
    let versions = deployed(&[&MOVED_STEP, &MOVED_STEP], 0);
    let json = serde_json::to_string(&for_rebuild(&versions).stored()).expect("JSON");
    let stored = serde_json::from_str(&json).expect("a stored application");

    for instances in [0, 1] {
        let (restarted, _) = with_guards_after(&stored, &versions[2], &work_of(&versions[0], instances));
        assert_eq!(why_refused(&restarted).is_some(), instances > 0);
    }
}
