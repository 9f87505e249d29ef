//! Checks arithmetic and comparisons.
//!
//! There is no second table of what each operator accepts. The checker applies the evaluator's operator to a sample of each
//! kind that an operand may have. So both always agree.

use super::{Checker, listed, may_be};
use crate::suggest::closest;
use crate::syntax::{ExprKind, Literal, Node, Operator, Relation, Term};
use crate::values::arithmetic::{advice, calculate, negate};
use crate::values::compare;
use crate::values::decimal::Decimal;
use crate::values::duration;
use crate::values::fault::{Fault, Outcome};
use crate::values::message::quoted;
use crate::values::meter::Meter;
use crate::values::shape::UNKNOWN;
use crate::values::timestamp::Timestamp;
use crate::values::types::{Kind, Type};
use crate::values::value::{List, Origin, Text, Value};
use jiff::SignedDuration;

const TIME: &str = "2026-06-01T10:00:00Z";
const AMOUNTS_HELP: &str = "write `decimal(x)`, or give the field `format: decimal` in its schema";

/// Values that stand for all values of a type. `amount` is the sample of a string that looks like an amount.
fn samples<'t>(of: &'t Type, amount: &'static str) -> Vec<Value<'t>> {
    let string = |text, origin| Value::String(Text::Borrowed(text, origin));
    let list = || Value::List(List::Input(&[], &UNKNOWN));

    let mut samples = Vec::new();
    for kind in of.kinds() {
        match kind {
            Kind::Bool => samples.push(Value::Bool(true)),
            Kind::Int => samples.push(Value::Int(2)),
            Kind::UInt => samples.push(Value::UInt(2)),
            Kind::Double => samples.push(Value::Double(2.0)),
            Kind::Decimal => samples.push(Value::Decimal(Decimal::whole(2))),
            Kind::Timestamp => samples.push(Value::Timestamp(Timestamp::EPOCH)),
            Kind::Duration => samples.push(Value::Duration(SignedDuration::from_secs(2))),
            Kind::Bytes => samples.push(Value::Bytes([].into())),
            Kind::List => samples.push(list()),
            Kind::Null => samples.push(Value::Null),
            Kind::Map | Kind::Optional | Kind::Type => samples.push(Value::Type("")),
            Kind::StoredDecimal => samples.push(string("2", Origin::Decimal)),
            Kind::StoredTimestamp | Kind::DateTime | Kind::PlatformTime => {
                samples.push(string(TIME, Origin::DateTime))
            }
            Kind::StoredDuration => samples.push(string("2s", Origin::Duration)),
            Kind::Numeric => samples.push(string(amount, Origin::String)),
            Kind::String => match of.strings() {
                Some(known) => {
                    samples.extend(known.iter().map(|text| string(text.as_str(), Origin::Expression)))
                }
                None => samples.extend(["word", "2s", TIME].map(|text| string(text, Origin::String))),
            },
            Kind::Dyn => {
                samples.extend([Value::Int(2), Value::Double(2.0), Value::Timestamp(Timestamp::EPOCH)]);
                samples.extend(["word", "2", "2s"].map(|text| string(text, Origin::Untyped)));
                samples.push(list());
            }
            Kind::Opaque => {}
        }
    }
    samples
}

/// The results of an operation for all pairs of samples. Those with a fault of types are left out. `None` stands for a pair
/// that has no result only because of its values.
fn results(
    left: &Type,
    right: &Type,
    operation: impl for<'v> Fn(&Value<'v>, &Value<'v>, &mut Meter) -> Outcome<Kind>,
) -> Vec<Option<Kind>> {
    let mut results = Vec::new();
    let right_samples = samples(right, "10.50");
    for left in &samples(left, "9.50") {
        for right in &right_samples {
            match operation(left, right, &mut Meter::new(u64::MAX)) {
                Ok(kind) => results.push(Some(kind)),
                Err(Fault::Value(_) | Fault::OutOfGas) => results.push(None),
                Err(Fault::Type(_)) => {}
            }
        }
    }
    results
}

/// The kind that says most about a type, for advice.
fn main_kind(of: &Type) -> Kind {
    let mut kinds = of.kinds().map(Kind::restored);
    kinds
        .find(|kind| !matches!(kind, Kind::Null | Kind::String))
        .or_else(|| of.kinds().next())
        .unwrap_or(Kind::Dyn)
        .restored()
}

fn help_for(may_join: bool, left: &Type, right: &Type) -> Option<String> {
    let is_amount = left.has(Kind::Numeric) || right.has(Kind::Numeric);
    let help = if is_amount && !may_join {
        Some(AMOUNTS_HELP)
    } else {
        advice(may_join, [main_kind(left), main_kind(right)])
    };
    help.map(str::to_owned)
}

impl Checker<'_> {
    pub(super) fn negate(&mut self, node: &Node, operand: &Node) -> Type {
        let found = self.check(operand);
        let results = results(&found, &Kind::Null.into(), |value, _, meter| Ok(negate(value, meter)?.kind()));
        if results.is_empty() && !found.is_never() {
            return self.report(
                node,
                format!("`-` cannot be used with {found}"),
                help_for(false, &found, &found),
            );
        }
        Type::union(results.into_iter().flatten().map(Type::from)).or(&found.unknown_part())
    }

    pub(super) fn chain(&mut self, first: &Node, terms: &[Term]) -> Type {
        let mut result = self.check(first);
        self.check_lost_cents(first, terms);

        for term in terms {
            let operand = self.check(&term.operand);
            self.note_operands(first, term, [&result, &operand]);

            let earlier = self.findings.len();
            result = self.term(&result, term, &operand);

            // A finding is about all of the chain up to this term.
            self.findings[earlier..].iter_mut().for_each(|finding| finding.span.start = first.span.start);
        }
        result
    }

    /// Notes the operands of unknown type, unless they are joined with a word, and the values whose spelling is joined.
    fn note_operands(&mut self, first: &Node, term: &Term, [left, right]: [&Type; 2]) {
        let is_string = |of: &Type| of.has(Kind::String) && of.spellings().is_none();

        for (span, own, other) in [(&first.span, left, right), (&term.operand.span, right, left)] {
            let is_joined = term.operator == Operator::Add && is_string(other);
            if is_joined && !other.is_dynamic() {
                self.joined.extend(own.spellings());
            }

            let may_be_sum =
                other.strings().is_some_and(|texts| texts.iter().any(|text| Decimal::is_usual(text)));
            if own.is_dynamic() && (!term.joins || may_be_sum) {
                self.untyped.push(span.clone());
            }
        }
    }

    fn term(&mut self, left: &Type, term: &Term, right: &Type) -> Type {
        if left.is_never() || right.is_never() {
            return Type::never();
        }
        if left.is_dynamic()
            && right.is_dynamic()
            && main_kind(left) == Kind::Dyn
            && main_kind(right) == Kind::Dyn
        {
            return if term.joins {
                Kind::String.into()
            } else {
                left.unknown_part().or(&right.unknown_part())
            };
        }

        let Term { operator, operand, joins } = term;
        let results = results(left, right, |left, right, meter| {
            Ok(calculate(*operator, *joins, [left, right], meter)?.kind())
        });
        if results.is_empty() {
            let message = format!("`{}` cannot be used with {left} and {right}", operator.sign());
            let is_sum_of_amounts = left.has(Kind::Numeric) && right.has(Kind::Numeric);
            return self.report(
                operand,
                message,
                help_for(*operator == Operator::Add && !is_sum_of_amounts, left, right),
            );
        }
        self.check_meaning(left, term, right);

        let kinds = results
            .into_iter()
            .flatten()
            .filter(|kind| !*joins || !left.is_dynamic() || *kind == Kind::String);
        let typed = |kind: Kind| {
            if kind == Kind::List { Type::list(left.item().or(&right.item())) } else { kind.into() }
        };
        let result = Type::union(kinds.map(typed));

        // An unknown operand may be a decimal, which makes a decimal of a number.
        let has_number = result.has(Kind::Int) || result.has(Kind::Double);
        if has_number { result.or(&left.unknown_part()).or(&right.unknown_part()) } else { result }
    }

    /// Reports operations that give a value, but hardly the one that was meant.
    fn check_meaning(&mut self, left: &Type, term: &Term, right: &Type) {
        let is_zero = matches!(term.operand.form, ExprKind::Literal(Literal::Int(0) | Literal::Double(0.0)));
        if is_zero && matches!(term.operator, Operator::Divide | Operator::Remainder) {
            self.report(&term.operand, "this divides by zero".to_owned(), None);
        }
        self.check_kinds_of_numbers(left, term, right);
        self.check_written_amount(&term.operand, left, right);
        self.check_written_amount(&term.operand, right, left);
        if term.operator != Operator::Add {
            return;
        }

        let only_strings = |of: &Type| of.kinds().all(|kind| matches!(kind, Kind::String | Kind::Null));
        let is_any_string = |of: &Type| only_strings(of) && of.has(Kind::String) && of.strings().is_none();
        let has_amount = left.has(Kind::StoredDecimal) || right.has(Kind::StoredDecimal);
        if !term.joins && has_amount && (is_any_string(left) || is_any_string(right)) {
            let help = "write `decimal(x)` for a sum, or `string(x)` to join them".to_owned();
            let message = "`+` joins a decimal with a string, unless that spells a number".to_owned();
            self.report(&term.operand, message, Some(help));
        }

        let written = right.strings().filter(|_| only_strings(right)).into_iter().flatten();
        let is_time = main_kind(left) == Kind::Timestamp;
        for text in written.filter(|text| text.starts_with(|c: char| c.is_ascii_digit())) {
            if is_time && let Err(fault) = duration::try_parse(text) {
                self.report(&term.operand, fault.to_string(), None);
            } else if term.joins && left.has(Kind::StoredDecimal) && Decimal::is_usual(text) {
                let help = format!("write `decimal('{text}')` for a sum");
                self.report(&term.operand, "`+` joins a decimal with a string".to_owned(), Some(help));
            }
        }
    }

    /// Reports an operation that is right only while an operand is an integer, or only while it is not.
    fn check_kinds_of_numbers(&mut self, left: &Type, term: &Term, right: &Type) {
        if left.is_dynamic() || right.is_dynamic() {
            return;
        }

        let is_decimal = |of: &Type| of.has(Kind::Decimal) || of.has(Kind::StoredDecimal);
        let is_double = |of: &Type| of.has(Kind::Double) && !of.has(Kind::Int);
        if (is_decimal(left) && is_double(right)) || (is_double(left) && is_decimal(right)) {
            let message = format!("`{}` cannot be used with a decimal and a double", term.operator.sign());
            let help = advice(false, [Kind::Decimal, Kind::Double]).map(str::to_owned);
            self.report(&term.operand, message, help);
            return;
        }

        let may_drop_remainder =
            term.operator == Operator::Divide && left.has(Kind::Int) && right.has(Kind::Int);
        let may_have_fraction = [left, right].into_iter().any(|of| is_decimal(of) || of.has(Kind::Double));
        if may_drop_remainder && may_have_fraction {
            let message = "`/` drops the remainder whenever both values happen to be integers".to_owned();
            let help = "write `decimal(a) / b` or `double(a) / b`".to_owned();
            self.report(&term.operand, message, Some(help));
        }
    }

    pub(super) fn compare(&mut self, node: &Node, relation: Relation, [left, right]: &[Node; 2]) -> Type {
        let first = self.check(left);
        let second = self.check(right);
        self.note_untyped(relation, [left, right], [&first, &second]);

        match relation {
            Relation::Equal | Relation::NotEqual => {
                self.check_equality(node, &first, &second);
                self.check_month(node, left, right);
            }
            Relation::In => self.check_membership(node, &first, (right, &second)),
            Relation::Less | Relation::LessOrEqual | Relation::Greater | Relation::GreaterOrEqual => {
                self.check_order(node, relation, &first, &second);
            }
        }
        Kind::Bool.into()
    }

    /// Notes the operands whose type decides the result, and is unknown. Beside null, a bool or a word, every type has one reading.
    fn note_untyped(&mut self, relation: Relation, nodes: [&Node; 2], [left, right]: [&Type; 2]) {
        let is_word = |text: &String| !text.starts_with(|c: char| c.is_ascii_digit() || "+-.".contains(c));
        let is_plain = |of: &Type| {
            let has_only_words =
                !of.has(Kind::String) || of.strings().is_some_and(|texts| texts.iter().all(is_word));
            has_only_words && of.kinds().all(|kind| matches!(kind, Kind::Null | Kind::Bool | Kind::String))
        };

        let item = right.item();
        let types = match relation {
            Relation::In if !right.has(Kind::List) && !right.is_dynamic() => return,
            Relation::In => [left, &item],
            Relation::Equal
            | Relation::NotEqual
            | Relation::Less
            | Relation::LessOrEqual
            | Relation::Greater
            | Relation::GreaterOrEqual => [left, right],
        };
        if !types.iter().any(|of| is_plain(of)) {
            let untyped = nodes.into_iter().zip(types).filter(|(_, of)| of.content().is_dynamic());
            self.untyped.extend(untyped.map(|(node, _)| node.span.clone()));
        }
    }

    fn check_order(&mut self, node: &Node, relation: Relation, left: &Type, right: &Type) {
        // Any string may spell a number, a time or a duration. But `decimal(x)` says that it does.
        let results =
            results(left, right, |left, right, meter| compare::order(left, right, meter).map(|_| Kind::Bool));
        let is_known = [left, right].iter().all(|side| !side.is_never() && !side.is_dynamic());
        let is_optional = left.has(Kind::Optional) || right.has(Kind::Optional);
        let is_collection =
            |side: &Type| !side.is_never() && side.kinds().all(|kind| matches!(kind, Kind::List | Kind::Map));
        if results.is_empty() && (is_known || is_optional || is_collection(left) || is_collection(right)) {
            let message = format!("`{}` cannot be used with {left} and {right}", relation.sign());
            self.report(node, message, help_for(false, left, right));
        }
        self.check_written_amount(node, left, right);
        self.check_written_amount(node, right, left);
    }

    /// Reports a value such as `paid ? decimal(x) : '0.00'` beside an integer. Only one of its branches works.
    fn check_written_amount(&mut self, node: &Node, amount: &Type, other: &Type) {
        let is_computed =
            amount.has(Kind::Decimal) && !amount.has(Kind::StoredDecimal) && !amount.is_dynamic();
        let written = amount.strings().into_iter().flatten().find(|text| Decimal::is_usual(text));

        if let Some(text) = written.filter(|_| is_computed && other.kinds().eq([Kind::Int])) {
            let message =
                format!("this fails when the value is the string {} instead of a decimal", quoted(text));
            self.report(node, message, Some(format!("write `decimal('{text}')`")));
        }
    }

    /// Strings that look like amounts would be sorted by their characters.
    pub(super) fn check_amounts_have_order(&mut self, node: &Node, item: &Type) {
        if item.has(Kind::Numeric) && !item.has(Kind::StoredDecimal) {
            let message = "these amounts are strings, so \"9.00\" comes after \"10.00\"".to_owned();
            self.report(node, message, Some(AMOUNTS_HELP.to_owned()));
        }
    }

    fn check_equality(&mut self, node: &Node, left: &Type, right: &Type) {
        let left = left.content();
        let right = right.content();

        // To ask for null is never a mistake: an old event may have it.
        let is_known = |side: &Type| !side.is_dynamic() && side.kinds().any(|kind| kind != Kind::Null);
        if !is_known(&left) || !is_known(&right) {
            return;
        }

        if !left.kinds().any(|one| right.kinds().any(|other| can_be_equal(one, other))) {
            self.report(node, format!("{left} is never equal to {right}"), help_for(false, &left, &right));
        } else if let Some((message, help)) =
            unknown_string(&left, &right).or_else(|| unknown_string(&right, &left))
        {
            self.report(node, message, Some(help));
        } else if [&left, &right]
            .iter()
            .all(|side| side.has(Kind::StoredDecimal) && side.has(Kind::String) && side.strings().is_none())
        {
            let message =
                "these values can be decimals or any strings, so \"1.10\" would equal \"1.1\"".to_owned();
            self.report(node, message, Some("write `decimal(x)`, or `string(x)`".to_owned()));
        }
    }

    /// `item in container`. The container comes with its node.
    fn check_membership(&mut self, node: &Node, item: &Type, (source, container): (&Node, &Type)) {
        if !may_be(container, &[Kind::List, Kind::Map]) {
            let help = container
                .kinds()
                .any(Kind::is_string)
                .then(|| "`a.contains(b)` searches in a string".to_owned());
            self.report(node, format!("`in` needs a list or an object, but this is {container}"), help);
        } else if let ExprKind::List(elements) = &source.form
            && elements.iter().all(|element| element.node.as_string_literal().is_some())
        {
            for element in elements {
                let candidate = Type::string(element.node.as_string_literal().unwrap_or_default());
                self.check_equality(&element.node, item, &candidate);
            }
        } else if !may_be(container, &[Kind::Map]) {
            self.check_equality(node, item, &container.item());
        }
    }
}

fn can_be_equal(left: Kind, right: Kind) -> bool {
    let is_spelled =
        |kind: Kind| kind.is_string() || matches!(kind, Kind::Decimal | Kind::Timestamp | Kind::Duration);
    let [one, other] = [left.restored(), right.restored()];
    let has_plain_string = one == Kind::String || other == Kind::String;

    (one == other && one != Kind::Null)
        || (one.is_number() && other.is_number())
        || (has_plain_string && is_spelled(left) && is_spelled(right))
}

/// The message and the help if `written` is one string that a value of this type never is.
fn unknown_string(of: &Type, written: &Type) -> Option<(String, String)> {
    let is_plain = |side: &Type| side.kinds().all(|kind| matches!(kind, Kind::String | Kind::Null));
    let known = of.strings().filter(|_| is_plain(of))?;
    let texts = written.strings().filter(|texts| is_plain(written) && texts.len() == 1)?;
    let text = texts.first().filter(|text| !known.contains(*text))?;

    let names = || known.iter().map(String::as_str);
    let help = match closest(text, names()) {
        Some(close) => format!("did you mean `{close}`?"),
        None => format!("its values are: {}", listed(names())),
    };
    Some((format!("the value is never {}", quoted(text)), help))
}
