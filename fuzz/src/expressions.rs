//! The two small languages in manifests: CEL expressions and cron patterns. The fuzzer gets deeper into them without a
//! manifest around them.
//!
//! An expression gives the same result each time it runs. The next time of a cron pattern is later than the present,
//! and no earlier match is skipped. An input is an expression, or `cron ` and a pattern.

use cloudlysis_core::Wall;
use cloudlysis_core::calendar::cron::Cron;
use cloudlysis_core::calendar::{self, Cadence};
use cloudlysis_core::program::dag::Expression;
use cloudlysis_core::program::reader::Reader;
use cloudlysis_core::program::{Expected, GAS_MAX_DEFAULT, Gas};
use cloudlysis_core::source::yaml;
use serde_json::json;

/// 2026-10-25T00:30:00Z: half an hour before the clocks in Amsterdam go back.
const NOW: Wall = Wall::from_ms(1_792_888_200_000);

pub fn run(data: &[u8]) {
    let Ok(text) = str::from_utf8(data) else { return };
    match text.strip_prefix("cron ") {
        Some(pattern) => {
            [Cron::parse(pattern), Cron::crontab(pattern)].into_iter().flatten().for_each(check_cron)
        }
        None => check_expression(text),
    }
}

/// Compiles an expression that reads `state`.
pub(super) fn compile(source: &str) -> Option<Expression> {
    // A string in JSON is also a string in YAML.
    let node = yaml::parse("fuzz.yaml", &json!(source).to_string()).ok()?;
    let mut errors = Vec::new();
    let expression =
        Expression::compile(&node, &["state"], Expected::Value, &mut Reader::new("fuzz.yaml", &mut errors));
    assert!(expression.is_some() || !errors.is_empty(), "refused without a reason");
    expression
}

fn check_expression(source: &str) {
    let Some(expression) = compile(source) else { return };

    let state = json!({
        "n": 7, "min": i64::MIN, "max": u64::MAX, "f": 1.5, "s": "Grüße 12.50", "t": "2026-10-25T00:30:00Z",
        "l": [3, 1, 2], "o": { "a": null, "b": [{ "c": true }] },
    });
    let evaluate = || expression.run(&[("state", &state)], &mut Gas::new(GAS_MAX_DEFAULT));
    assert_eq!(evaluate(), evaluate(), "INV-PRG-1");
}

fn check_cron(cron: Cron) {
    let zone = calendar::zone("Europe/Amsterdam").expect("a built-in zone");
    let cadence = Cadence::Cron { cron: Box::new(cron), zone };

    let mut now = NOW;
    for _ in 0..3 {
        let Some(due) = cadence.after(now) else { return };
        assert!(due > now, "{due:?} is not after {now:?}");

        let halfway = Wall::from_ms(now.as_ms().midpoint(due.as_ms()));
        assert_eq!(cadence.after(halfway), Some(due), "after {now:?} and after {halfway:?}");
        now = due;
    }
}
