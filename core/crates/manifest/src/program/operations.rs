//! Operations that JSON needs and CEL does not have: arithmetic with mixed kinds of numbers, exact decimals, and `has` on
//! missing fields. [`syntax`](super::syntax) replaces the operators of an expression by these functions.
//!
//! | operator | result |
//! |---|---|
//! | `a + b`, `a - b`, `a * b`, `a / b` | a whole number if both are whole numbers, otherwise a double |
//! | `a % b`, `list[a]` | only for whole numbers; a double without a fraction (`3.0`) counts as one |
//!
//! If a result cannot be represented, the operation fails; it never gives a wrong number. This applies to whole numbers
//! beyond 64 bits, to infinite doubles, and to a whole number that has no exact double (possible beyond 2^53) in an
//! operation with a double. A double remains one even if its fraction becomes zero: JSON preserves `3.0`.
//!
//! Exact decimals ([`Decimal`]) can be combined with whole numbers, and give exact decimals.

use super::decimal::Decimal;
use super::functions::{TEXT_BYTES_MAX, exactly};
use super::gas::{spend, spend_text};
use super::value::{as_text, empty_object};
use cel::common::ast::operators;
use cel::common::functions::Function;
use cel::common::traits::Iterator as CelIterator;
use cel::common::types::{CelBool, CelDouble, CelInt, CelNull, CelString, CelUInt, DYN_TYPE, Kind};
use cel::common::value::{CowVal, Val};
use cel::{Env, ExecutionError};
use std::cmp::Ordering;

pub(super) const ADD: &str = "@add";
pub(super) const SUBTRACT: &str = "@subtract";
pub(super) const MULTIPLY: &str = "@multiply";
pub(super) const DIVIDE: &str = "@quotient";
pub(super) const REMAINDER: &str = "@remainder";
pub(super) const INDEX: &str = "@index";
pub(super) const FIELD: &str = "@field";
/// Null becomes an object without fields.
pub(super) const OBJECT: &str = "@fields";
/// Takes gas for a loop: the second operand is the cost of one round.
pub(super) const ITERATE: &str = "@iterate";
/// Takes gas for a value that a function reads to its end.
pub(super) const READ: &str = "@read";

/// Comparisons where exact decimals may occur: the operator, the function, and what it calls.
pub(super) const COMPARISONS: [(&str, &str, Function); 6] = [
    (operators::EQUALS, "@equal", |operands| equality(operands, true)),
    (operators::NOT_EQUALS, "@notEqual", |operands| equality(operands, false)),
    (operators::LESS, "@less", |operands| ordering("<", operands, Ordering::is_lt)),
    (operators::LESS_EQUALS, "@lessOrEqual", |operands| ordering("<=", operands, Ordering::is_le)),
    (operators::GREATER, "@greater", |operands| ordering(">", operands, Ordering::is_gt)),
    (operators::GREATER_EQUALS, "@greaterOrEqual", |operands| ordering(">=", operands, Ordering::is_ge)),
];

/// Registers the functions that replace operators.
pub(super) fn register(mut env: Env) -> Env {
    let functions: [(&str, usize, Function); 10] = [
        (ADD, 2, |args| calculate(Operation::Add, args)),
        (SUBTRACT, 2, |args| calculate(Operation::Subtract, args)),
        (MULTIPLY, 2, |args| calculate(Operation::Multiply, args)),
        (DIVIDE, 2, |args| calculate(Operation::Divide, args)),
        (REMAINDER, 2, |args| calculate(Operation::Remainder, args)),
        (INDEX, 1, index),
        (FIELD, 2, field),
        (OBJECT, 1, object),
        (ITERATE, 2, iterate),
        (READ, 1, read),
    ];
    let comparisons = COMPARISONS.into_iter().map(|(_, name, function)| (name, 2, function));
    for (name, args, function) in functions.into_iter().chain(comparisons) {
        env.add_overload(name, name, (0..args).map(|_| DYN_TYPE).collect(), function)
            .expect("each name is added once");
    }
    env
}

/// A whole number, also one that is a double: `3.0`.
pub(super) fn whole_number(value: &dyn Val) -> Option<i64> {
    Number::of(value)?.whole().and_then(|whole| i64::try_from(whole).ok())
}

/// The sum of two values, as `+` gives it.
pub(super) fn add<'b, 'v>(
    left: CowVal<'b, 'v>,
    right: CowVal<'b, 'v>,
) -> Result<CowVal<'b, 'v>, ExecutionError> {
    calculate(Operation::Add, vec![left, right])
}

/// The order of two values.
pub(super) fn compare(left: &dyn Val, right: &dyn Val) -> Result<Ordering, String> {
    if let Some(operands) = Decimal::operands(left, right) {
        let (left, right) = operands?;
        return left.order(right);
    }
    let order = left.as_comparer().and_then(|comparer| comparer.compare(right).ok());
    order.ok_or_else(|| {
        let [left, right] = [left, right].map(|value| value.get_type().name().to_owned());
        format!("values of the types {left} and {right} have no order")
    })
}

/// `==` if `expected` is true, and `!=` if it is false.
fn equality<'b, 'v>(args: Vec<CowVal<'b, 'v>>, expected: bool) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let [left, right] = exactly(args)?;
    // A decimal knows how to compare itself with other numbers; they do not know decimals.
    let is_equal = if Decimal::of(right.as_ref()).is_some() {
        right.equals(left.as_ref())
    } else {
        left.equals(right.as_ref())
    };
    Ok(CowVal::owned(CelBool::from(is_equal == expected)))
}

fn ordering<'b, 'v>(
    operator: &str,
    args: Vec<CowVal<'b, 'v>>,
    holds: fn(Ordering) -> bool,
) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let [left, right] = exactly(args)?;
    let order = compare(left.as_ref(), right.as_ref());
    order
        .map(|order| CowVal::owned(CelBool::from(holds(order))))
        .map_err(|detail| ExecutionError::function_error(operator, detail))
}

/// Takes the gas for all rounds of a loop before it begins, and returns its range unchanged.
fn iterate<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let [range, round] = exactly(args)?;
    let items = range.as_sizer().map_or(0, |sizer| sizer.size().inner().unsigned_abs());
    let round = round.downcast_ref::<CelInt>().map_or(0, |round| round.inner().unsigned_abs());
    spend(items.saturating_mul(round))?;
    Ok(range)
}

/// Takes the gas for reading a text or a list to its end, and returns it unchanged.
fn read<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let [value] = exactly(args)?;
    if let Some(text) = as_text(value.as_ref()) {
        spend_text(text.len())?;
    } else if value.get_type().kind() == Kind::List
        && let Some(list) = value.as_iterable()
    {
        let mut items = list.iter();
        while let Some(item) = CelIterator::next(items.as_mut()) {
            spend(1 + as_text(item).map_or(0, |text| text.len() as u64 / 64))?;
        }
    }
    Ok(value)
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Operation {
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
}

impl Operation {
    /// The operator in an expression.
    const fn sign(self) -> &'static str {
        match self {
            Self::Add => "+",
            Self::Subtract => "-",
            Self::Multiply => "*",
            Self::Divide => "/",
            Self::Remainder => "%",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Number {
    Int(i64),
    /// A whole number that is a `uint` in CEL: too large for an `int`, or written with a suffix, as in `5u`.
    UInt(u64),
    /// A number with a fraction, also `3.0`.
    Double(f64),
}

impl Number {
    fn of(value: &dyn Val) -> Option<Self> {
        if let Some(int) = value.downcast_ref::<CelInt>() {
            Some(Self::Int(*int.inner()))
        } else if let Some(uint) = value.downcast_ref::<CelUInt>() {
            Some(Self::UInt(*uint.inner()))
        } else {
            value.downcast_ref::<CelDouble>().map(|double| Self::Double(*double.inner()))
        }
    }

    fn into_val<'b, 'v>(self) -> CowVal<'b, 'v> {
        match self {
            Self::Int(int) => CowVal::owned(CelInt::from(int)),
            Self::UInt(uint) => CowVal::owned(CelUInt::from(uint)),
            Self::Double(double) => CowVal::owned(CelDouble::from(double)),
        }
    }

    /// The value as a whole number, if it is one.
    fn whole(self) -> Option<i128> {
        match self {
            Self::Int(int) => Some(int.into()),
            Self::UInt(uint) => Some(uint.into()),
            // Within these bounds, every double without a fraction can be converted exactly.
            Self::Double(double) => {
                (double.fract() == 0.0 && double.abs() < 2_f64.powi(64)).then_some(double as i128)
            }
        }
    }

    /// The value as a double, if that is exact.
    fn double(self) -> Option<f64> {
        let exactly = |whole: i128| Some(whole as f64).filter(|double| *double as i128 == whole);
        match self {
            Self::Int(int) => exactly(int.into()),
            Self::UInt(uint) => exactly(uint.into()),
            Self::Double(double) => Some(double),
        }
    }

    /// Converts the result of an operation on `left` and `right`; `None` if it does not fit into 64 bits. It keeps the type
    /// of two `int`s, and that of two `uint`s unless it is negative.
    fn of_whole(value: i128, left: Self, right: Self) -> Option<Self> {
        let int = || i64::try_from(value).ok().map(Self::Int);
        let uint = || u64::try_from(value).ok().map(Self::UInt);
        match (left, right) {
            (Self::Int(_), Self::Int(_)) => int(),
            (Self::UInt(_), Self::UInt(_)) => uint().or_else(int),
            _ => int().or_else(uint),
        }
    }
}

impl std::fmt::Display for Number {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Int(int) => write!(f, "{int}"),
            Self::UInt(uint) => write!(f, "{uint}"),
            Self::Double(double) => write!(f, "{double:?}"),
        }
    }
}

/// Applies an arithmetic operator. The types of the operands decide how: as numbers, as decimals, or as other values.
fn calculate<'b, 'v>(
    operation: Operation,
    args: Vec<CowVal<'b, 'v>>,
) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let [left, right] = exactly(args)?;
    let is_only_one_text = || as_text(left.as_ref()).is_some() != as_text(right.as_ref()).is_some();
    match (Number::of(left.as_ref()), Number::of(right.as_ref())) {
        (Some(left), Some(right)) => calculate_numbers(operation, left, right)
            .map(Number::into_val)
            .map_err(|detail| ExecutionError::function_error(operation.sign(), detail)),
        _ if is_only_one_text() => {
            let detail = text_and_other(operation, &left, &right);
            Err(ExecutionError::function_error(operation.sign(), detail))
        }
        _ => match Decimal::operands(left.as_ref(), right.as_ref()) {
            Some(operands) => operands
                .and_then(|(left, right)| calculate_decimals(operation, left, right))
                .map(CowVal::owned)
                .map_err(|detail| ExecutionError::function_error(operation.sign(), detail)),
            None => calculate_others(operation, &left, &right),
        },
    }
}

/// The message for an operation on a text and a value of another type.
fn text_and_other(operation: Operation, left: &CowVal<'_, '_>, right: &CowVal<'_, '_>) -> String {
    let (text, other) = if as_text(left.as_ref()).is_some() { (left, right) } else { (right, left) };
    let text = as_text(text.as_ref()).unwrap_or_default();
    let kind = other.get_type().name().trim_end_matches("_type").to_owned();
    let help = match kind.as_str() {
        "timestamp" | "duration" => "`timestamp(x)` reads a time from a text",
        _ if operation == Operation::Add => {
            "`string(x)` makes a text of a value, `decimal(x)` reads a number"
        }
        _ => "`int(x)` and `decimal(x)` read a number from a text",
    };

    const QUOTED_BYTES_MAX: usize = 40;
    let (text, rest) = text.split_at(text.floor_char_boundary(QUOTED_BYTES_MAX));
    let more = if rest.is_empty() { "" } else { "…" };
    format!("the text {text:?}{more} and a value of the type {kind} cannot be combined; {help}")
}

fn calculate_decimals(operation: Operation, left: Decimal, right: Decimal) -> Result<Decimal, String> {
    match operation {
        Operation::Add => left.add(right),
        Operation::Subtract => left.subtract(right),
        Operation::Multiply => left.multiply(right),
        Operation::Divide => left.divide_exactly(right),
        Operation::Remainder => Err(format!("{left} % {right}: `%` needs whole numbers")),
    }
}

/// Calculates the result, or returns an error message.
fn calculate_numbers(operation: Operation, left: Number, right: Number) -> Result<Number, String> {
    let has_double = matches!(left, Number::Double(_)) || matches!(right, Number::Double(_));

    // `%` is only for whole numbers, so it takes `3.0` as 3.
    if has_double && operation != Operation::Remainder {
        calculate_doubles(operation, left, right)
    } else {
        calculate_integers(operation, left, right)
    }
}

fn calculate_doubles(operation: Operation, left: Number, right: Number) -> Result<Number, String> {
    let written = || format!("{left} {} {right}", operation.sign());
    let exact = |number: Number| {
        let help = "cannot be converted to a decimal exactly: send both as whole numbers, or as text";
        number.double().ok_or_else(|| format!("{}: {number} {help}", written()))
    };
    let lhs = exact(left)?;
    let rhs = exact(right)?;

    let result = match operation {
        Operation::Add => lhs + rhs,
        Operation::Subtract => lhs - rhs,
        Operation::Multiply => lhs * rhs,
        Operation::Divide if rhs == 0.0 => return Err(format!("{}: division by zero", written())),
        Operation::Divide => lhs / rhs,
        Operation::Remainder => lhs % rhs,
    };
    // If an input was infinite, by `double('infinity')`, the result may be infinite.
    if !result.is_finite() && lhs.is_finite() && rhs.is_finite() {
        return Err(format!("{}: the result is too large for a number", written()));
    }
    Ok(Number::Double(result))
}

fn calculate_integers(operation: Operation, left: Number, right: Number) -> Result<Number, String> {
    let written = || format!("{left} {} {right}", operation.sign());
    let whole = |number: Number| {
        let help = "is not a whole number: `int(x)` removes the fraction";
        number.whole().ok_or_else(|| format!("{}: {number} {help}", written()))
    };
    let lhs = whole(left)?;
    let rhs = whole(right)?;

    let result = match operation {
        Operation::Add => lhs.checked_add(rhs),
        Operation::Subtract => lhs.checked_sub(rhs),
        Operation::Multiply => lhs.checked_mul(rhs),
        Operation::Divide | Operation::Remainder if rhs == 0 => {
            return Err(format!("{}: division by zero", written()));
        }
        Operation::Divide => lhs.checked_div(rhs),
        Operation::Remainder => lhs.checked_rem(rhs),
    };
    result
        .and_then(|result| Number::of_whole(result, left, right))
        .ok_or_else(|| format!("{}: the result does not fit into 64 bits", written()))
}

/// Joins texts and lists, and calculates with times and durations.
fn calculate_others<'b, 'v>(
    operation: Operation,
    left: &CowVal<'b, 'v>,
    right: &CowVal<'b, 'v>,
) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let result = match operation {
        Operation::Add => {
            if let (Some(left), Some(right)) = (as_text(left.as_ref()), as_text(right.as_ref())) {
                let bytes = left.len() + right.len();
                spend_text(bytes)?;
                return if bytes > TEXT_BYTES_MAX {
                    let detail = format!("the text has {bytes} bytes; at most {TEXT_BYTES_MAX} are allowed");
                    Err(ExecutionError::function_error("+", detail))
                } else {
                    Ok(CowVal::owned(CelString::from([left, right].concat())))
                };
            }

            // Joining lists costs gas for each item.
            for list in [left, right].into_iter().filter(|value| value.get_type().kind() == Kind::List) {
                spend(list.as_sizer().map_or(0, |sizer| sizer.size().inner().unsigned_abs()))?;
            }
            left.as_adder().map(|left| left.add(right.as_ref()))
        }
        Operation::Subtract => left.as_subtractor().map(|left| left.sub(right.as_ref())),
        Operation::Multiply => left.as_multiplier().map(|left| left.mul(right.as_ref())),
        Operation::Divide | Operation::Remainder => None,
    };

    match result {
        Some(result) => Ok(CowVal::Owned(result?.into_owned())),
        None => {
            let types = [left, right].map(|value| value.get_type().name().to_owned());
            Err(ExecutionError::no_such_overload(&format!("_{}_", operation.sign()), types.to_vec()))
        }
    }
}

/// Converts the index of a list: `list[2.0]` is `list[2]`.
fn index<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let [at] = exactly(args)?;
    let Some(number @ Number::Double(_)) = Number::of(at.as_ref()) else { return Ok(at) };
    let whole = number.whole().and_then(|whole| i64::try_from(whole).ok());
    whole.map(|whole| Number::Int(whole).into_val()).ok_or_else(|| {
        let detail = format!("{number} is not a whole number: `int(x)` removes the fraction");
        ExecutionError::function_error("_[_]", detail)
    })
}

/// The value of a field, or null if it is missing.
fn field<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let [object, name] = exactly(args)?;
    if object.downcast_ref::<CelNull>().is_some() {
        return Ok(object);
    }
    let Some(fields) = object.as_indexer() else {
        let types = vec![object.get_type().name().to_owned(), "string".to_owned()];
        return Err(ExecutionError::no_such_overload("_._", types));
    };
    debug_assert!(as_text(name.as_ref()).is_some(), "the name of a field is text");
    match fields.get(name.as_ref()) {
        Ok(value) => Ok(CowVal::Owned(value.into_owned())),
        Err(ExecutionError::NoSuchKey(_)) => Ok(CowVal::owned(CelNull)),
        Err(error) => Err(error),
    }
}

/// Prepares the operand of `has`: null becomes an object without fields.
fn object<'b, 'v>(args: Vec<CowVal<'b, 'v>>) -> Result<CowVal<'b, 'v>, ExecutionError> {
    let [object] = exactly(args)?;
    if object.downcast_ref::<CelNull>().is_some() { Ok(CowVal::Owned(empty_object())) } else { Ok(object) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::Value;

    const ALL: [Operation; 5] =
        [Operation::Add, Operation::Subtract, Operation::Multiply, Operation::Divide, Operation::Remainder];

    fn any_number() -> impl Strategy<Value = Number> {
        prop_oneof![
            any::<i64>().prop_map(Number::Int),
            (-1_000_i64..1_000).prop_map(Number::Int),
            (i64::MAX.unsigned_abs()..).prop_map(Number::UInt),
            (-4_000_i32..4_000).prop_map(|quarters| Number::Double(f64::from(quarters) / 4.0)),
            proptest::num::f64::NORMAL.prop_map(Number::Double),
        ]
    }

    fn json(number: Number) -> Value {
        match number {
            Number::Int(int) => int.into(),
            Number::UInt(uint) => uint.into(),
            Number::Double(double) => double.into(),
        }
    }

    fn of_json(value: &Value) -> Number {
        Number::of(super::super::value::to_cel(value).as_ref()).expect("a number")
    }

    proptest! {
        /// Every result is exact, and JSON preserves it.
        #[test]
        fn a_result_is_exact_or_an_error(left in any_number(), right in any_number(), at in 0..5_usize) {
            let operation = ALL[at];
            let Ok(result) = calculate_numbers(operation, left, right) else { return Ok(()) };
            let text = json(result).to_string();
            let read: Value = serde_json::from_str(&text).expect("JSON");
            prop_assert_eq!(json(of_json(&read)), json(result), "{}", text);
            prop_assert_eq!(matches!(of_json(&read), Number::Double(_)), matches!(result, Number::Double(_)));
            if let (Some(left), Some(right), false) =
                (left.whole(), right.whole(), matches!(result, Number::Double(_)))
            {
                let exact = match operation {
                    Operation::Add => left + right,
                    Operation::Subtract => left - right,
                    Operation::Multiply => left * right,
                    Operation::Divide => left / right,
                    Operation::Remainder => left % right,
                };
                prop_assert_eq!(result.whole(), Some(exact));
            }
        }

        /// A sum does not depend on how a client writes the numbers.
        #[test]
        fn whole_and_decimal_numbers_add_up(quarters in proptest::collection::vec(-4_000_i32..4_000, 1..20)) {
            let mut sum = Number::Int(0);
            for quarter in &quarters {
                let next = match quarter % 4 {
                    0 => Number::Int(i64::from(quarter / 4)),
                    _ => Number::Double(f64::from(*quarter) / 4.0),
                };
                // After each addition, the sum is stored as JSON and read again.
                sum = of_json(&json(calculate_numbers(Operation::Add, sum, next).expect("a sum")));
            }
            let expected = f64::from(quarters.iter().sum::<i32>()) / 4.0;
            prop_assert_eq!(sum.double(), Some(expected));
        }
    }

    #[test]
    fn results_that_do_not_fit_are_errors() {
        use Number::{Double, Int, UInt};
        for (left, operation, right, message) in [
            (Int(i64::MAX), Operation::Add, Int(1), "does not fit into 64 bits"),
            (UInt(u64::MAX), Operation::Multiply, UInt(u64::MAX), "does not fit into 64 bits"),
            (Double(f64::MAX), Operation::Multiply, Int(2), "too large for a number"),
            (Double(0.5), Operation::Add, Int((1 << 53) + 1), "cannot be converted to a decimal exactly"),
            (Double(1.5), Operation::Divide, Int(0), "division by zero"),
            (Int(1), Operation::Remainder, Int(0), "division by zero"),
            (Double(5.5), Operation::Remainder, Int(2), "`int(x)` removes the fraction"),
        ] {
            let error = calculate_numbers(operation, left, right).expect_err(message);
            assert!(error.contains(message), "{error}");
        }
        assert_eq!(calculate_numbers(Operation::Subtract, UInt(u64::MAX), Int(1)), Ok(UInt(u64::MAX - 1)));
        assert_eq!(calculate_numbers(Operation::Subtract, UInt(u64::MAX - 1), UInt(u64::MAX)), Ok(Int(-1)));
        assert_eq!(calculate_numbers(Operation::Remainder, Double(5.0), Int(3)), Ok(Int(2)));
    }
}
