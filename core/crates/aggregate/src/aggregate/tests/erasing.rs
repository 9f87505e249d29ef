//! Erased tenants: their commands are refused, and messages that the erasure removed do not stop the node.

use super::script::response_to;
use super::{
    Config, EventLog, Harness, LIMITS, Limits, Style, add, commanded, config, harness, submit, words,
};
use crate::aggregate::Aggregate;
use cloudlysis_consumer::erasure::losses::Purge;
use cloudlysis_consumer::testkit::{erased, tenant};
use cloudlysis_machine::halt::{Fence, Halt};
use cloudlysis_machine::wire::envelope::Command;
use cloudlysis_machine::wire::stream::PlatformStream;

const STREAM: PlatformStream = PlatformStream::AggregateEvents;

fn for_tenant(tenant_id: &str, command: Command) -> Command {
    Command { tenant: tenant(tenant_id), ..command }
}

#[test]
fn a_command_of_an_erased_tenant_is_refused_and_others_are_not() {
    let mut log = EventLog::new(Style::Single);
    let mut harness = Harness::<Aggregate>::new(Config { erased: erased(&["acme"]), ..config() });
    super::bind(&mut harness, &mut log);
    let refused = words(&harness.turn([commanded(1, for_tenant("acme", add("tea", "c-1", 3)))]));
    assert!(refused[0].contains("tenant_erased"), "{refused:?}");
    submit(&mut harness, &mut log, 2, for_tenant("acme2", add("tea", "c-1", 3)));
    assert_eq!(log.messages.len(), 1);
}

/// Two tenants have events. One is purged; if `lost`, a message of the other one is lost at the same time.
fn after_a_purge(lost: bool) -> Result<(), Halt> {
    let mut log = EventLog::new(Style::Single);
    let mut node = harness(&mut log);
    for (request, tenant_id) in [(1, "acme"), (2, "acme2"), (3, "acme"), (4, "acme2")] {
        submit(&mut node, &mut log, request, for_tenant(tenant_id, add("tea", &format!("c-{request}"), 3)));
    }
    let limits = Limits { confirm_ms: 10_000, ..LIMITS };
    let mut node = Harness::<Aggregate>::with(node.store, Config { limits, ..config() });
    let before = log.facts().extent();
    log.messages.retain(|_, (subject, _)| !subject.starts_with("tenant.acme."));
    if lost {
        log.messages.remove(&2);
    }
    let purge = Purge::planned(STREAM, &before, 2).done(STREAM, &log.facts().extent());
    log.losses.push(STREAM, 1, purge);
    for _ in 0..40 {
        for output in node.advance(LIMITS.backoff_ms_max) {
            let response = response_to(&mut log, &output);
            node.try_turn([response])?;
        }
    }
    assert_eq!(node.machine().not_ready(), None);
    Ok(())
}

#[test]
fn messages_removed_by_an_erasure_do_not_stop_the_node_but_losses_do() {
    assert_eq!(after_a_purge(false), Ok(()), "INV-ERS-2");
    let lost = after_a_purge(true);
    let noticed =
        matches!(lost, Err(Halt::Fenced(Fence::MessagesRemoved { removed: 3, known_removed: 0, .. })));
    assert!(noticed, "INV-ERS-2: {lost:?}");
}
