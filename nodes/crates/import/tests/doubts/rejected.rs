//! Rejected rows, their corrections, and the ids that tie them together.

use super::*;

#[test]
fn a_rejected_row_is_an_attempt_at_its_original_unless_its_key_is_copied_or_of_another_import() {
    let [none, june, july] =
        ["", "june", "july"].map(|id| Options { import_id: id.to_owned(), ..Options::default() });
    let file = "id,qty\na,1O";
    let original = first_original(file, &june);
    let corrected = rejects_with(file, &june).replace("1O", "10");

    let is_attempt = |options| first_original(&corrected, options) == original;
    assert_eq!([&none, &june, &july].map(is_attempt), [true, true, false]);

    let copy = corrected.lines().last().expect("a row").replace(",10", ",6");
    for half in rows(&(corrected + &copy), &june) {
        assert!(!half.key.starts_with(&original));
        assert!(half.other_keys.iter().any(|other| other.starts_with(&original)));
    }
}

#[test]
fn a_correction_knows_the_ids_that_the_key_of_an_earlier_release_gives_it() {
    let corrected = rejects_of("id,qty\na,1O").replace("1O", "10");
    let (before_tags, _) = corrected.split_once('~').expect("tags");
    let with_earlier_key = rows(&format!("{before_tags},a,10"), &Options::default()).remove(0);

    let other_keys = rows(&corrected, &Options::default()).remove(0).other_keys;
    let original = first_original(&format!("{before_tags},a,10"), &Options::default());
    assert!(other_keys.iter().any(|other| other.starts_with(&original)));
    assert!(with_earlier_key.other_keys.iter().all(|other| other_keys.contains(other)));
}

#[test]
fn an_unreadable_row_keeps_its_id_if_its_file_is_saved_again_or_read_with_other_options() {
    let ignoring = Options { ignored: ["ref".to_owned()].into(), ..Options::default() };
    let original = |file| first_original(file, &ignoring);
    assert_eq!(original("id,qty,amount,ref\na,many,1.50,x"), original("ref;Amount;qty;id\ny;1,5;many;a"));
    assert_ne!(original("id,qty,ref\na,many,x"), original("id,qty,ref\nb,many,x"));

    let file = "id,barcode\na,1.23E+15";
    assert!(first_key(&rejects_of(file)).starts_with(&first_key(file)));
    assert!(rows(file, &as_written())[0].other_keys.contains(&first_key(file)));
    for notations in
        [["2024-02-01", "2/1/2024", "01.02.24"], ["1.234", "1234", "1,234"], ["1,500", "1,5", "1500"]]
    {
        let [one, two, three] = notations.map(|note| first_key(&format!("id;qty;note\na;many;{note}")));
        assert!(one == two && two == three, "{notations:?}");
    }
    assert_ne!(first_key("id,qty\n007,many"), first_key("id,qty\n7,many"));

    let broken = r#"{"id": "a", "qty": 1O}"#;
    let repaired = rejects_of(&rejects_of(broken)).replace("1O", "10");
    assert_eq!(repaired.matches("import_key").count(), 1);
    assert!(first_key(&repaired).starts_with(&first_key(broken)));
}

#[test]
fn a_row_that_may_have_been_sent_needs_a_new_id_of_the_import() {
    let file = "id,qty\na,1";
    let rejects = open(file, &Options::default()).expect("a file").rejects();
    let mut row = rows(file, &Options::default()).remove(0);
    row.mark_as_sent();

    let second_file = rejects_of(&(rejects.header() + &rejects.row(&row, "why")));
    assert!(commands(&second_file)[0].is_err());
    assert!(
        rows(&second_file, &Options { import_id: "new".to_owned(), ..Options::default() })[0].command.is_ok()
    );
}

#[test]
fn corrections_do_not_decide_how_other_rejected_rows_are_read() {
    let file =
        "id;amount;day;qty\na;1.234;1/2/2024;x\nb;1,500;05.03.2024;x\nc;2,5;1/13/2024;1\nd;3,5;1/14/2024;1";
    let file = format!("{file}\ne;y;13.01.2024;1\nf;z;14.01.2024;1");
    let corrected = rejects_of(&file).replace(";x", ";1").replace(";y", ";3.5").replace(";z", ";4.5");

    let payloads =
        Vec::from_iter(commands(&corrected).into_iter().map(|row| row.expect("a command").payload));
    assert_eq!(payloads[0], json!({ "amount": "1234", "day": "2024-01-02", "qty": 1 }));
    assert_eq!(payloads[1], json!({ "amount": "1.500", "day": "2024-03-05", "qty": 1 }));
    assert!(error(&corrected.replace(";1234;", ";1.234;")).contains("--decimal-mark"));
}

#[test]
fn a_correction_of_the_notation_alone_is_not_taken_for_an_equal_accepted_row() {
    let file = "id,day\na,2024-01-31\na,1/31/24";
    assert!(!first_key(&rejects_of(file).replace("1/31/24", "2024-01-31")).starts_with(&first_key(file)));
}

#[test]
fn rows_that_differ_only_in_their_notation_are_all_sent() {
    let mixed = rows("id;note\nx;TRUE\nx;true\nx;true\nx;1/2/2024\nx;2/1/2024", &Options::default());
    let ids = std::collections::BTreeSet::from_iter(mixed.iter().map(|row| &row.key));
    assert_eq!(ids.len(), mixed.len());
    assert!(mixed.iter().flat_map(|row| &row.other_keys).all(|other| !ids.contains(other)));

    assert_eq!(mixed[0].key, first_key("id;note\nx;TRUE"), "later rows do not change its id");
}

#[test]
fn a_date_with_day_and_month_swapped_is_another_row() {
    for (one, other) in
        [("03/04/2024", "04/03/2024"), ("03.04.2024", "04.03.2024"), ("2024-03-04", "2024-04-03")]
    {
        let [one, other] =
            [one, other].map(|note| rows(&format!("id;note\nx;{note}"), &Options::default()).remove(0));
        assert!(one.key != other.key && !other.other_keys.contains(&one.key));
    }
}

#[test]
fn a_string_that_a_spreadsheet_has_changed_is_no_correction() {
    for (written, saved) in [
        ("007", "7"),
        ("0042", "42"),
        ("01234", "1234"),
        ("+4930123", "4930123"),
        ("1,50", "1,5"),
        ("2024-02-01", "2/1/24"),
        ("true", "WAHR"),
        ("1234567890123456", "1234567890123450"),
        ("1234567890123456", "1234567890123460"),
        ("1-2", "2-Jan"),
        ("2024-01", "Jan-24"),
        ("MARCH1", "1-Mar"),
        ("1.2", "01. Feb"),
        ("1.2.3", "01.02.2003"),
        ("(123)", "-123"),
        ("$5.5", "$5.50"),
        ("2024-01-31", "45322"),
        ("2024-01-31 10:00:45", "1/31/2024 10:00"),
        ("0.123456789012", "0.123456789"),
        ("'-007", "-7"),
    ] {
        for row in ["a;many;CELL;7", "a;many;;CELL;7"] {
            let rejected = rejects_of(&format!("id;qty;barcode;note\n{}", row.replace("CELL", written)));
            let corrected = rejected.replace("many;;", "many;").replace("many", "1");
            assert!(commands(&corrected)[0].is_ok(), "{corrected}");

            let damaged = corrected.replace(&format!(";{written};"), &format!(";{saved};"));
            for file in [&damaged, &rejects_of(&damaged)] {
                let reason = commands(file).remove(0).expect_err(file);
                assert!(reason.contains("`barcode`") && reason.contains("--trust-corrections"), "{reason}");
                assert!(rows(file, &as_written())[0].command.is_err());
                assert!(
                    rows(file, &Options { trusts_corrections: true, ..Options::default() })[0]
                        .command
                        .is_ok()
                );
                assert!(
                    commands(&file.replace(&format!(";1;{saved};"), &format!(";1;{written};")))[0].is_ok()
                );
            }
        }
    }

    let file = rejects_of("id,qty,barcode\n007,many,1.23E+15").replace("many", "1");
    assert_needs_trust(&file.replace("1.23E+15", "1230000000000000"), &Options::default());
    let corrected = file.replace("1.23E+15", "1234567890123456");
    assert!(commands(&corrected)[0].is_ok() && commands(&corrected.replace(",007,", ",008,"))[0].is_ok());
    assert!(commands(&corrected.replace(",007,", ",7,"))[0].is_err());
}

#[test]
fn an_object_with_a_field_twice_is_rejected_until_it_is_corrected() {
    let line = r#"{"id": "a", "qty": 1, "qty": 2}"#;
    let rejected = rejects_of(&rejects_of(line));
    for file in [line, &rejected, r#"{"id": "a", "parts": [{"qty": 1, "q\u0074y": 2}]}"#] {
        assert!(commands(file).remove(0).expect_err(file).contains("`qty` twice"));
    }
    assert!(
        commands(
            r#"id;parts
a;[{"n": 1, "n": 2}]"#
        )[0]
        .is_err()
    );

    // Earlier releases have sent the last one.
    let corrected = rejected.replace(r#", "qty": 2"#, "");
    assert_eq!(first_payload(&corrected, &Options::default()), json!({ "qty": 1 }));
    assert!(first_key(&corrected).starts_with(&first_key(r#"{"id": "a", "qty": 2}"#)));
}

#[test]
fn attempts_from_the_files_of_two_releases_have_one_alias() {
    for (file, earlier_key) in [("id,qty,note\na,1O,x", 0), ("id,qty,note\na,10,TRUE", 1)] {
        let rejects = open(file, &Options::default()).expect("a file").rejects();
        let row = rows(file, &Options::default()).remove(0);
        let current = rejects.header() + &rejects.row(&row, "why");
        let earlier = format!("import_key,id,qty,note\n{},a,11,x", row.other_keys[earlier_key]);

        let ids =
            [&current, &rejects_of(&current.replace(",10,", ",1O,")), &earlier].map(|file| first_key(file));
        assert!(ids.iter().all(|id| id.len() == 58 && id[48..] == ids[0][48..]), "{ids:?}");
        assert_ne!(ids[0][..40], ids[2][..40]);
    }
}

#[test]
fn a_correction_that_keeps_its_shape_is_sent() {
    for (written, corrected) in [
        ("10115", "8001"),
        ("01067", "10115"),
        ("1067", "01067"),
        ("1-2", "1-3"),
        ("1234567890123456", "1234567890123457"),
        ("2.5", "two"),
        ("A-1", "7"),
    ] {
        let file = rejects_of(&format!("id;qty;note\na;many;{written}"));
        assert!(
            commands(&file.replace(&format!("many;{written}"), &format!("1;{corrected}")))[0].is_ok(),
            "{written}"
        );
    }
}

#[test]
fn a_file_of_rejected_rows_has_no_formula_and_notices_a_rounded_exponent() {
    let file = rejects_of("id,qty,amount,note\nz,1,1.5,\nz,2,2.5,\na,many,1.234,=1+1\nb,many,-5,'=x");
    assert!(file.contains(",1.234E+00,'=1+1") && file.contains(",-5,'=x"), "{file}");

    let corrected = file.replace("many", "1");
    assert_eq!(first_payload(&corrected, &Options::default())["note"], "=1+1");
    assert!(commands(&corrected.replace("1.234E+00", "1.23E+00"))[0].is_err());
    assert!(commands(&corrected.replace("1.234E+00", "2.5"))[0].is_ok());
}

#[test]
fn a_row_knows_the_id_that_it_had_while_it_was_unreadable() {
    let file = "id,day\na,31/01/2024";
    let unreadable =
        rows(file, &Options { date_order: Some(DateOrder::MonthFirst), ..Options::default() }).remove(0);
    assert!(unreadable.command.is_err());
    assert!(rows(file, &Options::default())[0].other_keys.contains(&unreadable.key));
}

#[test]
fn merged_files_of_rejected_rows_have_one_command_for_each_original() {
    let original = "id,qty\na,1O";
    let first = rejects_of(original);
    let with_last_row_of =
        |other: &str| format!("{first}{}", other.lines().last().expect("a row")).replace("1O", "10");

    let generations = rows(&with_last_row_of(&rejects_of(&first)), &Options::default());
    assert!(generations.iter().all(|row| row.command.is_ok() && row.key.starts_with(&first_key(original))));
    assert!(commands(&with_last_row_of(&first)).iter().all(Result::is_err));
}

fn trusting(options: &Options) -> Options {
    Options { trusts_corrections: true, ..options.clone() }
}

/// Checks that the first row is rejected, also from its next file of rejected rows, until the user trusts it.
fn assert_needs_trust(file: &str, options: &Options) {
    for file in [file, &rejects_with(file, options)] {
        let reason = rows(file, options).remove(0).command.expect_err(file);
        assert!(reason.contains("--trust-corrections"), "{reason}");
        assert!(rows(file, &trusting(options))[0].command.is_ok(), "{file}");
    }
}

#[test]
fn a_date_or_a_number_that_a_spreadsheet_has_given_another_meaning_is_no_correction() {
    let options = Options {
        date_order: Some(DateOrder::DayFirst),
        decimal_mark: Some(DecimalMark::Point),
        time_zone: Some("UTC".to_owned()),
        ..Options::default()
    };

    for (column, written, damaged, harmless) in [
        ("day", "2024-02-01", "2/1/2024", ["01/02/2024", "2024-02-03"]),
        ("day", "01.02.2024", "2/1/2024", ["1 Feb 2024", "3/2/2024"]),
        ("at", "2024-01-31 10:00:45", "31/1/2024 10:00", ["31/1/2024 10:00:45", "2024-01-31 11:00"]),
        ("amount", "1.234", "1234", ["1.2340", "1.235"]),
        ("amount", "0.125", "125", ["0.1250", "12.5"]),
        ("amount", "1234.567", "1234567", ["1,234.567", "123.4567"]),
        ("amount", "1234567.891234", "1234567.891", ["1,234,567.891234", "1234568"]),
    ] {
        for row in ["a;many;CELL", "a;many;;CELL"] {
            let file = format!("id;qty;{column}\n{}", row.replace("CELL", written));
            let corrected = rejects_with(&file, &options).replace("many;;", "many;").replace("many", "1");
            let with = |cell: &str| corrected.replace(&format!(";1;{written}"), &format!(";1;{cell}"));

            assert_needs_trust(&with(damaged), &options);
            for cell in harmless.into_iter().chain([written]) {
                assert!(rows(&with(cell), &options)[0].command.is_ok(), "{cell} for {written}");
            }
        }
    }
}

#[test]
fn a_change_is_noticed_in_a_column_that_had_other_options_when_its_row_was_rejected() {
    let ignoring = Options { ignored: ["barcode".to_owned()].into(), ..Options::default() };
    let typed = Options { kinds: [("barcode".to_owned(), Kind::Integer)].into(), ..Options::default() };

    for options in [ignoring, typed] {
        let file = rejects_with("id;qty;barcode\na;many;007", &options).replace("many", "1");
        let damaged = file.replace(";007", ";7");
        assert!(commands(&file)[0].is_ok() && rows(&damaged, &options)[0].command.is_ok());
        assert_needs_trust(&damaged, &Options::default());
    }
}

#[test]
fn a_row_of_a_wrong_length_is_not_corrected_by_the_empty_cells_of_a_spreadsheet() {
    for (row, saved, corrected) in [("a;5", "a;5;", "a;;5"), ("a;1;5;", "a;1;5", "a;15;")] {
        let file = rejects_of(&format!("id;qty;note\n{row}"));
        let with = |cells: &str| file.replace(&format!(";{row}"), &format!(";{cells}"));

        assert_needs_trust(&with(saved), &Options::default());
        assert!(commands(&with(corrected))[0].is_ok(), "{corrected}");
    }
}

#[test]
fn an_amount_that_was_split_can_be_joined() {
    for (split, joined) in [("1,000", "1000"), ("12,00", "12.00")] {
        let file = rejects_of(&format!("id,qty,amount,barcode\na,2,{split},10115"));
        assert!(
            commands(&file.replace(&format!(",2,{split},"), &format!(",2,{joined},")))[0].is_ok(),
            "{joined}"
        );
    }
}

#[test]
fn the_rejected_rows_of_earlier_releases_are_recognised() {
    let origin = |file: &str| open(file, &Options::default()).expect("a file").origin();
    let current = rejects_of("id,qty\na,1O");
    let up_to = |parts| Vec::from_iter(current.split('~').take(parts)).join("~") + ",a,10\n";

    assert_eq!(origin(&current), Origin::Rejects);
    assert_eq!(origin(&rejects_of(r#"{"id": "a", "qty": 1O}"#)), Origin::Rejects);
    assert_eq!([origin(&up_to(1)), origin(&up_to(2))], [Origin::EarlierRejects; 2]);

    let is_untied = |file: &String| Rejects::is_untied(file.as_bytes());
    assert_eq!([&up_to(1), &up_to(2), &current].map(is_untied), [true, false, false]);
}
