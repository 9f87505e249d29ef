//! Fields that one version can write and another read.

use super::{App, OpenWork, Severity, app_with, messages, plan_with, work_of};
use std::collections::BTreeMap;

#[test]
pub(super) fn a_field_gets_another_meaning_if_its_writer_and_its_reader_change() {
    let first = [
        ("{ type: paid }", "{ type: paid, payload: { sum: = command.payload.cents } }"),
        ("cents: 1", "cents: = state.sum"),
        ("{ net: 900, fee: 9 }", "= parts(1000)"),
        (
            "initial_state",
            "define: { rate: 100, parts(total): \"{'net': 900, 'fee': total / rate}\" }\ninitial_state",
        ),
        ("job.funded: { state: {} }", "job.funded: { state: { sum: 500 } }"),
        ("on: { job.released:", "on: { job.funded:"),
        ("view: { sum: 0 }", "view: { due: = event.payload.due }"),
    ];
    let in_command = ("payload.cents", "payload.cents * 100");
    let pairs = [
        (("state.sum", "state.sum / 100"), in_command),
        (("sum: 500", "sum: 5"), in_command),
        (("rate: 100", "rate: 10"), ("?fee.orValue(0)", "?fee.orValue(0) / 10")),
        ((": 900", ": 9"), ("?net.orValue(0)", "?net.orValue(0) * 100")),
        (("2026-01-01", "2026-01-02"), ("payload.due", "payload.due - duration('24h')")),
    ];

    let active = app_with(&first);
    let errors = |changes: &[_]| {
        let plan = plan_with(&active, &app_with(&[&first, changes].concat()), &work_of(&active, 1));
        messages(&plan, Severity::Error)
    };
    for (writer, reader) in pairs {
        assert_eq!(errors(&[writer]) + &errors(&[reader]), "");
        assert!(errors(&[writer, reader]).contains("is computed differently"), "{writer:?}");
    }
}

#[test]
fn a_result_gets_another_meaning_if_its_writer_and_its_reader_change() {
    let pay = "command: { aggregate: job, id: = event.aggregate_id, name: pay, payload: { cents: 1 } }";
    let ends = "book.accepted: { complete: true }\n  book.refused: { complete: true }";
    let read = "{ result: = event.payload.sum + 7, complete: true }";
    let succeeded = &format!("book.succeeded: {read}\n  book.failed: {{ complete: true }}");
    let child = "saga: payer\nstarts_on: [parent.started]\non_event: { parent.started: { result: { sum: 0 }, complete: true } }";
    let finished = "book.finished: { complete: true }";
    let for_rows = |query: &str, cents: &str| {
        format!("for_rows: {{ one: {{ view: sums{query} }} }}, {}", pay.replace('1', cents))
    };

    let steps = [
        (
            pay,
            &*format!("book.accepted: {read}\n  book.refused: {{ complete: true }}")
                .replace(".sum", ".reply.sum"),
        ),
        ("read: { aggregate: job, id: j-1 }", succeeded),
        ("read: { view: sums, id: j-1 }", succeeded),
        ("saga: { name: payer }", &format!("{succeeded}\n---\n{child}")),
        (&for_rows("", "= one.row.sum + 7"), finished),
        (&for_rows(", filter: sum > 7", "1"), finished),
    ];
    for (step, own_ends) in steps {
        let first = [
            ("{ type: paid }]", "{ type: paid }], reply: { sum: 0 }"),
            ("open: true", "sum: 0"),
            (pay, step),
            (ends, own_ends),
        ];
        let active = app_with(&first);
        let is_found = |changes: &[_]| {
            let plan = plan_with(&active, &app_with(&[&first, changes].concat()), &work_of(&active, 1));
            messages(&plan, Severity::Error).contains("`sum` of")
        };

        let (writer, reader) = (("sum: 0", "sum: 100"), (" 7", " 700"));
        assert_eq!(
            [&[writer][..], &[reader], &[writer, reader]].map(is_found),
            [false, false, !step.starts_with("saga")],
            "{step}: only a child is pinned"
        );
    }
}

#[test]
fn the_error_for_a_shared_field_names_both_programs_and_has_an_id_for_this_change() {
    let first = [("{ type: paid }", "{ type: paid, payload: { sum: = command.payload.cents } }")];
    let error = |sent, read| {
        let next = app_with(&[first[0], ("cents: 1 ", sent), ("payload.cents", read)]);
        let plan = plan_with(&app_with(&first), &next, &OpenWork::default());
        plan.with_severity(Severity::Error).next().cloned().expect("an error")
    };

    let found = error("cents: 100 ", "payload.cents / 100");
    let sites =
        "in `on_event: job.released` of saga `hold`, and `commands: pay` of aggregate `job` changes too";
    assert!(found.message.ends_with(sites), "{}", found.message);
    assert_eq!((found.file.as_deref(), found.line), (Some("aggregates/job.yaml"), Some(7)));
    assert_ne!(found.id, error("cents: 10 ", "payload.cents / 10").id);
}

/// The saga pays the `net` of the release, and `paid` records it.
const PAYS_NET: [(&str, &str); 3] = [
    ("{ type: paid }", "{ type: paid, payload: { sum: = command.payload.cents } }"),
    ("cents: 1 ", "cents: = event.payload.net "),
    ("view: { sum: 0 }", "view: { sum: = event.payload.net }"),
];

/// The errors of a plan between two variants of that application, with one open instance.
fn errors_between(active: &[(&str, &str)], next: &[(&str, &str)]) -> String {
    let [active, next] = [active, next].map(|changes| app_with(&[&PAYS_NET, changes].concat()));
    messages(&plan_with(&active, &next, &work_of(&active, 1)), Severity::Error)
}

#[test]
fn a_branch_that_moves_to_the_receiver_gives_a_field_another_meaning() {
    let with_tax = (
        "cents: = event.payload.net ",
        "cents: '= event.payload.fee > 5 ? event.payload.net + 171 : event.payload.net' ",
    );
    let in_command = ("payload.cents", "payload.cents + 171");

    assert_eq!(errors_between(&[with_tax], &[]), "");
    assert!(errors_between(&[with_tax], &[in_command]).contains("`cents` of the command `job.pay`"));
}

#[test]
fn a_renamed_event_and_a_regrouped_sum_change_no_field() {
    let reads_state = [("open: true", "cents: 1000"), ("net: 900", "net: = state.cents - 90 - 10")];
    let doubles = ("sum: = event.payload.net", "sum: = event.payload.net * 2");
    let with_net = |net| [&reads_state[..], &[("state.cents - 90 - 10", net), doubles]].concat();
    assert_eq!(errors_between(&reads_state, &with_net("state.cents - (90 + 10)")), "");
    assert_ne!(errors_between(&reads_state, &with_net("state.cents - (90 - 10)")), "");

    let counts = ("paid: {}", "paid: { set: { rest: = state.net - event.payload.sum } }");
    let first = [counts, ("released: {}", "released: { set: { net: = event.payload.net } }")];
    let rename = [("released", "freed"), ("freed: { set", "freed: { renamed_from: released, set")];
    assert_eq!(errors_between(&first, &[first, rename].concat()), "");
}

#[test]
fn a_new_field_of_a_view_can_come_with_a_new_price() {
    let price = (": 900", ": 850");
    let shown = ("sum: = event.payload.net", "sum: = event.payload.net, half: = event.payload.net / 2");
    assert!(!errors_between(&[], &[price, shown]).contains("changes too"));
    assert!(
        errors_between(&[], &[price, ("sum: = event.payload.net", "sum: = event.payload.net / 2")])
            .contains("changes too")
    );
}

#[test]
fn a_rollback_does_not_ignore_a_stored_input() {
    let deducts = [
        ("open: true", "coupon: '= size(string(event.payload.due))'"),
        ("net: 900", "net: = 900 - state.coupon"),
    ];
    assert!(errors_between(&deducts, &[]).contains("have `due`, but commands no longer calculate with it"));

    let plan = plan_with(&app_with(&[]), &app_with(&deducts), &OpenWork::default());
    assert!(messages(&plan, Severity::Note).contains("may be refused once a new `job.funded`"));
}

#[test]
fn a_part_of_an_amount_does_not_move_to_another_sender() {
    let advance = (
        "book.refused: { complete: true }",
        "book.refused: { complete: true }
---
saga: payer
correlate: { job.funded: event.aggregate_id }
starts_on: [job.funded]
on_event:
  job.funded: { work: [{ name: advance, command: { aggregate: job, id: j-1, name: pay, payload: { cents: 100 } } }], complete: true }",
    );
    let deducted = (": 900", ": 800");
    let is_found = |active: &[_], next: &[_]| {
        errors_between(active, next).contains("saga `payer` sends it in only one version")
    };

    assert!(is_found(&[], &[advance, deducted]) && is_found(&[advance, deducted], &[]));
    assert!(!is_found(&[], &[advance]) && !is_found(&[advance], &[advance, deducted]));
}

#[test]
fn a_part_of_a_balance_does_not_move_from_an_event_to_a_step() {
    let balance = ("paid: {}", "paid: { set: { due: '= state.?due.orValue(0) + event.payload.sum' } }");
    let by_event = ("released: {}", "released: { set: { due: '= state.?due.orValue(0) + 9' } }");
    let by_step = (
        "work: [",
        "work: [{ name: fee, command: { aggregate: job, id: j-1, name: pay, payload: { cents: 9 } } }, ",
    );
    let is_found = |active: &[_], next: &[_]| {
        errors_between(active, next).contains("saga `hold` sends it in only one version")
    };

    assert!(
        is_found(&[balance, by_event], &[balance, by_step])
            && is_found(&[balance, by_step], &[balance, by_event])
    );
    assert!(!is_found(&[balance], &[balance, by_step]) && !is_found(&[balance, by_event], &[balance]));
}

#[test]
fn an_open_instance_must_send_an_optional_field_that_its_receiver_needs() {
    let errors = |read| {
        let declared = ("properties: { cents:", "properties: { gross: { type: integer }, cents:");
        let sent = ("cents: = event.payload.net ", "cents: = event.payload.net, gross: 1000 ");
        errors_between(&[], &[declared, sent, ("sum: = command.payload.cents", read)])
    };

    assert!(errors("sum: = command.payload.cents, gross: = command.payload.gross").contains("`gross`"));
    assert_eq!(errors("sum: = command.payload.cents, gross: '= command.payload.?gross.orValue(0)'"), "");
}

#[test]
fn an_optional_field_that_replaces_a_value_needs_that_value_as_its_default() {
    let errors = |read| {
        let declared = ("properties: { cents:", "properties: { gross: { type: integer }, cents:");
        let sent = ("cents: = event.payload.net ", "cents: = event.payload.net, gross: 1000 ");
        errors_between(&[], &[declared, sent, ("sum: = command.payload.cents", read)])
    };

    assert!(errors("sum: '= command.payload.?gross.orValue(0)'").contains("`book` sends no `gross`"));
    assert_eq!(errors("sum: '= command.payload.?gross.orValue(command.payload.cents)'"), "");
}

#[test]
fn an_open_instance_does_not_ignore_a_new_event_in_silence() {
    let active = app_with(&[("cents: 1 ", "cents: = state.amount ")]);
    let findings = |reaction: &str, severity| {
        let changes = [
            ("cents: 1 ", "cents: = state.amount "),
            ("  pay: { events", "  amend: { events: [{ type: amended }] }\n  pay: { events"),
            ("paid: {} }", "paid: {}, amended: {} }"),
            ("correlate: {", "correlate: { job.amended: event.aggregate_id,"),
            ("  book.accepted", &format!("  job.amended: {reaction}\n  book.accepted")),
        ];
        messages(&plan_with(&active, &app_with(&changes), &work_of(&active, 1)), severity)
    };

    assert!(findings("{ set: { amount: 5 } }", Severity::Error).contains("keeps the earlier `state.amount`"));
    assert!(
        findings("{ compensate: true }", Severity::Error).contains("ignores the new event `job.amended`")
    );

    let noted = "{ set: { is_amended: true } }";
    assert_eq!(findings(noted, Severity::Error), "");
    assert!(findings(noted, Severity::Warning).contains("ignores the new event `job.amended`"));
}

#[test]
fn an_event_does_not_move_between_two_commands() {
    let added = ("fund: { events: [", "fund: { events: [{ type: paid, payload: { sum: 1 } }, ");
    let removed = (
        "{ type: paid, payload: { sum: = command.payload.cents } }",
        "{ type: released, payload: { net: 1 } }",
    );

    assert!(
        errors_between(&[], &[added, removed]).contains("`job.paid` moves from the command `pay` to `fund`")
    );
    assert!(
        errors_between(&[added, removed], &[]).contains("`job.paid` moves from the command `fund` to `pay`")
    );
    assert!(!errors_between(&[], &[added]).contains("moves"));

    let narrowed = ("pay: { events: [{", "pay: { events: [{ if: command.payload.cents > 5,");
    assert!(errors_between(&[], &[added, narrowed]).contains("moves from the command `pay` to `fund`"));
    assert!(!errors_between(&[], &[narrowed]).contains("moves"));
}

#[test]
fn two_commands_do_not_both_change_what_they_add_to_a_balance() {
    let ledger = [
        ("released: {}", "released: { set: { due: '= state.?due.orValue(0) + event.payload.net' } }"),
        ("paid: {}", "paid: { set: { due: '= state.?due.orValue(0) - event.payload.sum' } }"),
    ];
    let is_found = |changes: &[_]| {
        errors_between(&ledger, &[&ledger, changes].concat()).contains("both change what they add to")
    };

    let (first, second) = ((": 900", ": 909"), ("payload.cents", "payload.cents + 9"));
    assert_eq!([&[first][..], &[second], &[first, second]].map(is_found), [false, false, true]);
}

#[test]
fn a_step_does_not_change_together_with_a_later_event() {
    let is_found = |changes: &[_]| errors_between(&[], changes).contains("computes `book` as before");
    let sends = |cents| ("cents: = event.payload.net ", cents);

    let (step, command) = (sends("cents: = event.payload.net - 3 "), ("fee: 9", "fee: 12"));
    assert_eq!([&[step][..], &[command], &[step, command]].map(is_found), [false, false, true]);

    let tip = ("fee: 9", "fee: 9, tip: 5");
    assert!(is_found(&[tip, sends("cents: = event.payload.net + event.payload.tip ")]));
    assert!(
        !is_found(&[tip, sends("cents: = event.payload.tip ")]),
        "a new field may replace the earlier one"
    );
}

#[test]
fn a_view_does_not_drop_one_event_while_another_takes_over_its_part() {
    let only_paid = [
        ("job.released: { view_id", "job.paid: { view_id"),
        ("sum: = event.payload.net", "sum: = event.payload.sum"),
    ];
    let fees = [(
        "on: { ",
        "on: { job.released: { view_id: event.aggregate_id, project: { view: { sum: = event.payload.fee } } }, ",
    )];
    let takes_over = [("payload.cents", "payload.cents + 9")];
    let is_found = |active: &[_], next: &[_]| {
        errors_between(&[&only_paid, active].concat(), &[&only_paid, next].concat())
            .contains("both change what they add to")
    };

    assert!(is_found(&fees, &takes_over) && is_found(&takes_over, &fees));
    assert!(!is_found(&fees, &[]) && !is_found(&fees, &[fees, takes_over].concat()));
}

#[test]
fn a_part_of_an_amount_does_not_move_to_another_effect() {
    let app = |payout: &str, steps: &str| {
        let saga = |name: &str, event: &str, steps: &str| {
            format!(
                "saga: {name}\ncorrelate: {{ job.{event}: event.aggregate_id }}\nstarts_on: [job.{event}]\n\
                 on_event: {{ job.{event}: {{ work: [{steps}], complete: true }} }}"
            )
        };
        let effect = |name: &str| {
            format!(
                "effect: {name}\nhttp: {{ method: POST, url: 'https://bank.example/', body: = command.payload }}"
            )
        };
        let pays = format!("{{ name: pay, effect: {{ name: wire, payload: {{ cents: = {payout} }} }} }}");

        let mut stored = app_with(&[("app: escrow", "app: escrow\negress: ['bank.example:443']")]).stored();
        stored.files.extend([
            ("effects/wire.yaml".to_owned(), effect("wire")),
            ("effects/prepay.yaml".to_owned(), effect("prepay")),
            ("sagas/first.yaml".to_owned(), saga("first", "funded", steps)),
            ("sagas/last.yaml".to_owned(), saga("last", "released", &pays)),
        ]);
        App::load(&stored.source_files(), &BTreeMap::new()).expect("valid manifests")
    };
    let is_found = |active: &App, next: &App| {
        let errors = messages(&plan_with(active, next, &OpenWork::default()), Severity::Error);
        errors.contains("saga `first` sends it in only one version")
    };

    let advance = "{ name: advance, effect: { name: prepay, payload: { cents: 100 } } }";
    let (whole, rest) = ("event.payload.net", "event.payload.net - 100");
    let (at_once, divided) = (app(whole, ""), app(rest, advance));

    assert!(is_found(&at_once, &divided) && is_found(&divided, &at_once));
    assert!(!is_found(&at_once, &app(whole, advance)) && !is_found(&at_once, &app(rest, "")));
}

fn app_with_definitions(definitions: &str, changes: &[(&str, &str)]) -> App {
    let mut stored = app_with(&[]).stored();
    for (from, to) in changes {
        stored.files.values_mut().for_each(|text| *text = text.replace(from, to));
    }
    stored.files.insert("definitions.yaml".to_owned(), definitions.to_owned());
    App::load(&stored.source_files(), &BTreeMap::new()).expect("valid manifests")
}

#[test]
fn a_definition_does_not_change_for_a_saga_and_for_another_manifest() {
    let is_found = |uses: &[_]| {
        let [active, next] = ["advance: 10", "advance: 20"].map(|text| app_with_definitions(text, uses));
        let errors = messages(&plan_with(&active, &next, &OpenWork::default()), Severity::Error);
        errors.contains("`advance` changes for both saga `hold` and aggregate `job`")
    };

    let (paid, deducted) = (("cents: 1 ", "cents: = advance "), ("net: 900", "net: = 900 - advance"));
    assert_eq!([&[paid][..], &[deducted], &[paid, deducted]].map(is_found), [false, false, true]);
}

#[test]
fn a_definition_can_change_for_sagas_that_share_nothing() {
    let [active, next] = ["advance: 10", "advance: 20"].map(|definitions| {
        let mut stored = app_with_definitions(definitions, &[("cents: 1 ", "cents: = advance ")]).stored();
        for (path, text) in stored.files.clone().into_iter().filter(|(path, _)| path.contains('/')) {
            let copy = |text: &str| text.replace("job", "task").replace("hold", "keep");
            stored.files.insert(copy(&path), copy(&text));
        }
        App::load(&stored.source_files(), &BTreeMap::new()).expect("valid manifests")
    });
    assert_eq!(messages(&plan_with(&active, &next, &OpenWork::default()), Severity::Error), "");
}

#[test]
fn a_new_price_does_not_change_the_rows_of_stored_events() {
    let in_view = [
        ("on: { job.released:", "on: { job.funded:"),
        ("sum: 0", "sum: = size(string(event.payload.due)) + postage"),
    ];
    let findings = |uses: &[_], severity| {
        let [active, next] = ["postage: 2", "postage: 3"].map(|text| app_with_definitions(text, uses));
        messages(&plan_with(&active, &next, &OpenWork::default()), severity)
    };

    let expected = "would give another `sum` in the view `sums`";
    assert!(
        findings(&[&in_view[..], &[("fee: 9", "fee: = postage")]].concat(), Severity::Error)
            .contains(expected)
    );
    assert!(findings(&in_view, Severity::Warning).contains(expected));
    assert_eq!(findings(&in_view, Severity::Error), "");
}

#[test]
fn a_ledger_does_not_get_a_part_from_a_new_step_and_from_the_earlier_command() {
    let ledger = [
        ("sum: = event.payload.net", "sum: = event.payload.fee"),
        (
            "on: { ",
            "on: { job.paid: { view_id: event.aggregate_id, project: { view: { sum: = event.payload.sum } } }, ",
        ),
    ];
    let step = (
        "work: [",
        "work: [{ name: fee, command: { aggregate: job, id: j-1, name: pay, payload: { cents: 4 } } }, ",
    );
    let is_found = |changes: &[_]| {
        errors_between(&ledger, &[&ledger, changes].concat())
            .contains("saga `hold` sends it in only one version")
    };

    let less = ("fee: 9", "fee: 5");
    assert_eq!([&[step][..], &[less], &[step, less]].map(is_found), [false, false, true]);
}

#[test]
fn an_indirect_reader_stops_a_folder_only_if_work_is_open() {
    let sends = [
        ("cents: = event.payload.net ", "cents: = state.amount "),
        (
            "  book.accepted: { complete: true }",
            "  book.accepted: { complete: true, result: = state.amount }",
        ),
    ];
    let active = app_with(&[&PAYS_NET[..2], &sends].concat());
    let changes = [(": 900", ": 950"), ("result: = state.amount", "result: = state.amount + 1")];
    let next = app_with(&[&PAYS_NET[..2], &sends, &changes].concat());
    let count = |instances| {
        let work = work_of(&active, instances);
        let plan = plan_with(&active, &next, &work);
        (plan.with_severity(Severity::Error).count().min(1), plan.obstacles_to_folder(&work).count().min(1))
    };

    assert_eq!([0, 1].map(count), [(1, 0), (1, 1)]);
}
