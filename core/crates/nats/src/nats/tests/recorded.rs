//! Runs the recorded scripts, and compares our answers with those of the original server.
//!
//! The conformance tests check that the original server still gives these answers.

use super::talk::{Harness, config};
use super::who::recorded_users;
use crate::nats::Auth;
use cloudlysis_nats_transcripts::{OPEN, Transcript, WITH_USERS, transcripts};

fn check_scripts(text: &'static str, scripts_min: usize, auth: &Auth) {
    let scripts = transcripts(text);
    assert!(scripts.len() > scripts_min, "{} scripts", scripts.len());
    for Transcript { title, sent, response, closes } in scripts {
        for size in [sent.len().max(1), 7, 1] {
            let mut harness = Harness::new(config(auth.clone()));
            harness.connect(1);
            sent.chunks(size).for_each(|chunk| harness.send(1, chunk));

            assert_eq!(
                harness.received(1),
                String::from_utf8_lossy(&response),
                "{title}, in pieces of {size}"
            );
            assert_eq!(harness.is_closed(1), closes, "{title}");
        }
    }
}

#[test]
fn responses_are_as_recorded() {
    check_scripts(OPEN, 80, &Auth::Open);
}

#[test]
fn permissions_are_as_recorded() {
    check_scripts(WITH_USERS, 50, &recorded_users());
}
