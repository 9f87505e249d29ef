//! Fields that one version can write and another read.

use super::{OpenWork, Severity, app_with, messages, plan_with, work_of};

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
