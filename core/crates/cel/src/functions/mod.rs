//! The functions that expressions may call, besides operators and loops.
//!
//! Most names and meanings are those of CEL and of its extension libraries. `a.f(b)` is the same as `f(a, b)`. There is no clock
//! and no randomness. Each function takes gas for what it reads and creates.
//!
//! `docs/reference/expressions.md` has an example of each; a test compares it with [`FUNCTIONS`].

mod call;
mod collections;
mod conversions;
pub(crate) mod format;
mod numbers;
pub(crate) mod signature;
mod strings;
mod times;

pub use strings::url_encode;

use crate::values::fault::{Fault, Outcome};
use crate::values::message::Message;
use crate::values::meter::Meter;
use crate::values::types::Kind;
use crate::values::value::Value;
use call::Call;
use cloudlysis_machine::calendar::Zones;
use signature::{Parameter, Returns};
use std::fmt;
use std::ops::RangeInclusive;

type Run = for<'a> fn(&mut Call<'a, '_>) -> Outcome<Value<'a>>;

pub struct Function {
    /// The name in expressions, such as `replace` or `math.ceil`.
    pub name: &'static str,
    parameters: &'static [Parameter],
    /// The least and the most arguments. The last parameter stands for all further ones.
    counts: (usize, usize),
    pub(crate) returns: Returns,
    run: Run,
}

const fn function(
    name: &'static str,
    parameters: &'static [Parameter],
    returns: Returns,
    run: Run,
) -> Function {
    Function { name, parameters, counts: (parameters.len(), parameters.len()), returns, run }
}

impl Function {
    /// So many of its last parameters may be left out.
    const fn optional(self, count: usize) -> Self {
        Self { counts: (self.parameters.len() - count, self.parameters.len()), ..self }
    }

    const fn variadic(self) -> Self {
        Self { counts: (self.parameters.len(), usize::MAX), ..self }
    }

    pub(crate) fn parameter(&self, position: usize) -> Parameter {
        self.parameters.get(position).or(self.parameters.last()).copied().unwrap_or(Parameter::Any)
    }

    pub(crate) fn gives_string(&self) -> bool {
        self.returns == STRING
    }

    /// The reason why it cannot be called with so many arguments, if there is one.
    pub(crate) fn check_count(&self, count: usize) -> Result<(), String> {
        let allowed = self.counts.0..=self.counts.1;
        if allowed.contains(&count) { Ok(()) } else { Err(wrong_count(self.name, allowed, count)) }
    }

    pub(crate) fn call<'a>(
        &self,
        arguments: &[Value<'a>],
        zones: &Zones,
        meter: &mut Meter,
    ) -> Outcome<Value<'a>> {
        self.check_count(arguments.len()).map_err(|why| Fault::of_type(Message::plain(why)))?;
        (self.run)(&mut Call { arguments, zones, meter }).map_err(|fault| fault.in_function(self.name))
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

/// The message for a call with a wrong number of values. The value before the dot counts.
pub(crate) fn wrong_count(name: &str, allowed: RangeInclusive<usize>, actual: usize) -> String {
    let expected = match allowed.into_inner() {
        (1, 1) => "1 value".to_owned(),
        (least, usize::MAX) => format!("{least} or more values"),
        (least, most) if least == most => format!("{least} values"),
        (least, most) => format!("{least} to {most} values"),
    };
    format!("`{name}` takes {expected}, but got {actual}")
}

pub(crate) fn find(name: &str) -> Option<&'static Function> {
    FUNCTIONS.iter().find(|function| function.name == name)
}

/// What a built-in function takes: `split(a string, a string, [an integer])`.
#[must_use]
pub fn describe_function(name: &str) -> Option<String> {
    let function = find(name)?;
    let (least, most) = function.counts;
    let parameters = function.parameters.iter().enumerate().map(|(position, parameter)| {
        let text = parameter.described().unwrap_or("a value");
        if position < least { text.to_owned() } else { format!("[{text}]") }
    });
    let more = if most == usize::MAX { ", …" } else { "" };
    Some(format!("{name}({}{more})", Vec::from_iter(parameters).join(", ")))
}

/// The functions that have a node of their own in the syntax tree.
pub(crate) const FORMS: [&str; 7] = ["cel.bind", "get", "has", "optFlatMap", "optMap", "or", "orValue"];

/// Whether an application cannot give this name to a definition. The set must not grow: released applications may use any
/// other name.
pub fn is_reserved(name: &str) -> bool {
    const WORDS: [&str; 17] = [
        "all",
        "exists",
        "exists_one",
        "false",
        "filter",
        "for",
        "get",
        "has",
        "if",
        "in",
        "list",
        "map",
        "null",
        "null_type",
        "or",
        "orValue",
        "true",
    ];
    const LATER: [&str; 1] = ["dyn"];
    WORDS.contains(&name) || (find(name).is_some() && !LATER.contains(&name))
}

const BOOL: Returns = Returns::Always(Kind::Bool);
const INT: Returns = Returns::Always(Kind::Int);
const DOUBLE: Returns = Returns::Always(Kind::Double);
const DECIMAL: Returns = Returns::Always(Kind::Decimal);
const STRING: Returns = Returns::Always(Kind::String);
const TIMESTAMP: Returns = Returns::Always(Kind::Timestamp);

pub(crate) static FUNCTIONS: &[Function] = {
    use Parameter::{
        Addends, Amount, Any, Bits, Bytes, Integer, Length, List, Map, Number, Numbers, Optional, Ordered,
        Rounding, String, StringOr, Strings, Time, TimeOrLength, Zone,
    };
    const TO_INT: Parameter =
        StringOr(&[Kind::Int, Kind::UInt, Kind::Double, Kind::Decimal, Kind::Timestamp]);
    const TO_TIMESTAMP: Parameter = StringOr(&[Kind::Int, Kind::UInt, Kind::Double, Kind::Timestamp]);
    const TO_NUMBER: Parameter = StringOr(&[Kind::Int, Kind::UInt, Kind::Double, Kind::Decimal]);

    &[
        // Conversions
        function("bool", &[StringOr(&[Kind::Bool])], BOOL, conversions::to_bool),
        function("bytes", &[StringOr(&[Kind::Bytes])], Returns::Always(Kind::Bytes), conversions::to_bytes),
        function("decimal", &[Amount], DECIMAL, conversions::to_decimal),
        function("double", &[TO_NUMBER], DOUBLE, conversions::to_double),
        function("duration", &[Length], Returns::Always(Kind::Duration), times::to_duration),
        function("dyn", &[Any], Returns::Always(Kind::Dyn), conversions::to_dyn),
        function("int", &[TO_INT], INT, conversions::to_int),
        function("string", &[StringOr(signature::ORDERED)], STRING, conversions::to_string),
        function("timestamp", &[TO_TIMESTAMP, Zone], TIMESTAMP, times::to_timestamp).optional(1),
        function("type", &[Any], Returns::Always(Kind::Type), conversions::type_of),
        function("uint", &[TO_NUMBER], Returns::Always(Kind::UInt), conversions::to_uint),
        // Strings
        function("base64.decode", &[String], Returns::Always(Kind::Bytes), conversions::base64_decode),
        function("base64.encode", &[Bytes], STRING, conversions::base64_encode),
        function("charAt", &[String, Integer], STRING, strings::char_at),
        function("contains", &[String, String], BOOL, strings::contains),
        function("endsWith", &[String, String], BOOL, strings::ends_with),
        function("format", &[String, List], STRING, format::format),
        function("indexOf", &[String, String, Integer], INT, strings::index_of).optional(1),
        function("join", &[Strings, String], STRING, strings::join).optional(1),
        function("lastIndexOf", &[String, String, Integer], INT, strings::last_index_of).optional(1),
        function("lower", &[String], STRING, |call| strings::convert(call, str::to_lowercase)),
        function("lowerAscii", &[String], STRING, |call| strings::convert(call, str::to_ascii_lowercase)),
        function("matches", &[String, String], BOOL, strings::matches),
        function("padEnd", &[String, Integer, String], STRING, strings::pad_end).optional(1),
        function("padStart", &[String, Integer, String], STRING, strings::pad_start).optional(1),
        function("replace", &[String, String, String, Integer], STRING, strings::replace).optional(1),
        function("sha256", &[String], STRING, strings::sha256),
        function("split", &[String, String, Integer], Returns::ListOf(Kind::String), strings::split)
            .optional(1),
        function("startsWith", &[String, String], BOOL, strings::starts_with),
        function("strings.quote", &[String], STRING, |call| strings::convert(call, strings::quote)),
        function("substring", &[String, Integer, Integer], STRING, strings::substring).optional(1),
        function("trim", &[String], STRING, |call| strings::convert(call, |text| text.trim().to_owned())),
        function("upper", &[String], STRING, |call| strings::convert(call, str::to_uppercase)),
        function("upperAscii", &[String], STRING, |call| strings::convert(call, str::to_ascii_uppercase)),
        function("urlEncode", &[String], STRING, |call| strings::convert(call, strings::url_encode)),
        // Numbers
        function("divide", &[Amount, Amount, Integer, Rounding], DECIMAL, numbers::divide).optional(1),
        function("formatted", &[Amount, Integer, String, String], STRING, numbers::formatted).optional(2),
        function("round", &[Amount, Integer, Rounding], DECIMAL, numbers::round).optional(1),
        function("math.abs", &[Number], Returns::Number, numbers::abs),
        function("math.bitAnd", &[Bits, Bits], Returns::Number, |call| numbers::bitwise(call, |a, b| a & b)),
        function("math.bitNot", &[Bits], Returns::Number, numbers::bit_not),
        function("math.bitOr", &[Bits, Bits], Returns::Number, |call| numbers::bitwise(call, |a, b| a | b)),
        function("math.bitShiftLeft", &[Bits, Integer], Returns::Number, |call| {
            numbers::shift(call, u64::checked_shl)
        }),
        function("math.bitShiftRight", &[Bits, Integer], Returns::Number, |call| {
            numbers::shift(call, u64::checked_shr)
        }),
        function("math.bitXor", &[Bits, Bits], Returns::Number, |call| numbers::bitwise(call, |a, b| a ^ b)),
        function("math.ceil", &[Number], Returns::Number, numbers::ceil),
        function("math.floor", &[Number], Returns::Number, numbers::floor),
        function("math.greatest", &[Numbers], Returns::OneNumber, numbers::greatest).variadic(),
        function("math.isFinite", &[Number], BOOL, |call| numbers::test(call, f64::is_finite)),
        function("math.isInf", &[Number], BOOL, |call| numbers::test(call, f64::is_infinite)),
        function("math.isNaN", &[Number], BOOL, |call| numbers::test(call, f64::is_nan)),
        function("math.least", &[Numbers], Returns::OneNumber, numbers::least).variadic(),
        function("math.round", &[Number], Returns::Number, numbers::round_to_integer),
        function("math.sign", &[Number], Returns::Number, numbers::sign),
        function("math.sqrt", &[Number], DOUBLE, numbers::sqrt),
        function("math.trunc", &[Number], Returns::Number, numbers::trunc),
        // Lists and objects
        function("distinct", &[List], Returns::Same, collections::distinct),
        function("first", &[List], Returns::OptionalItem, collections::first),
        function("flatten", &[List, Integer], Returns::Flattened, collections::flatten).optional(1),
        function("keys", &[Map], Returns::Keys, collections::keys),
        function("last", &[List], Returns::OptionalItem, collections::last),
        function("lists.range", &[Integer], Returns::ListOf(Kind::Int), collections::range),
        function("max", &[Ordered], Returns::Item, collections::max),
        function("merge", &[Map, Map], Returns::Merged, collections::merge),
        function("min", &[Ordered], Returns::Item, collections::min),
        function("reverse", &[StringOr(&[Kind::List])], Returns::Same, collections::reverse),
        function("sets.contains", &[List, List], BOOL, collections::contains_all),
        function("sets.equivalent", &[List, List], BOOL, collections::equivalent),
        function("sets.intersects", &[List, List], BOOL, collections::intersects),
        function("size", &[StringOr(&[Kind::Bytes, Kind::List, Kind::Map])], INT, collections::size),
        function("slice", &[List, Integer, Integer], Returns::Same, collections::slice),
        function("sort", &[Ordered], Returns::Same, collections::sort),
        function("sum", &[Addends], Returns::Sum, collections::sum),
        function("values", &[Map], Returns::Values, collections::values),
        // Optional values
        function("hasValue", &[Optional], BOOL, conversions::has_value),
        function("optional.none", &[], Returns::Wrapped, |_| Ok(Value::Optional(None))),
        function("optional.of", &[Any], Returns::Wrapped, conversions::optional_of),
        function("optional.ofNonZeroValue", &[Any], Returns::Wrapped, conversions::optional_of_non_zero),
        function("value", &[Optional], Returns::Content, conversions::value),
        // Times
        function("addDays", &[Time, Integer, Zone], TIMESTAMP, times::add_days).optional(1),
        function("addMonths", &[Time, Integer, Zone], TIMESTAMP, times::add_months).optional(1),
        function("date", &[Time, Zone], STRING, times::date).optional(1),
        function("getDate", &[Time, Zone], INT, times::get_date).optional(1),
        function("getDayOfMonth", &[Time, Zone], INT, times::get_day_of_month).optional(1),
        function("getDayOfWeek", &[Time, Zone], INT, times::get_day_of_week).optional(1),
        function("getDayOfYear", &[Time, Zone], INT, times::get_day_of_year).optional(1),
        function("getDays", &[Length], INT, times::get_days),
        function("getFullYear", &[Time, Zone], INT, times::get_full_year).optional(1),
        function("getHours", &[TimeOrLength, Zone], INT, times::get_hours).optional(1),
        function("getMilliseconds", &[TimeOrLength, Zone], INT, times::get_milliseconds).optional(1),
        function("getMinutes", &[TimeOrLength, Zone], INT, times::get_minutes).optional(1),
        function("getMonth", &[Time, Zone], INT, times::get_month).optional(1),
        function("getSeconds", &[TimeOrLength, Zone], INT, times::get_seconds).optional(1),
        function("startOfDay", &[Time, Zone], TIMESTAMP, times::start_of_day).optional(1),
        function("startOfMonth", &[Time, Zone], TIMESTAMP, times::start_of_month).optional(1),
        function("startOfWeek", &[Time, Zone], TIMESTAMP, times::start_of_week).optional(1),
        function("startOfYear", &[Time, Zone], TIMESTAMP, times::start_of_year).optional(1),
        function("strftime", &[Time, String, Zone], STRING, times::strftime).optional(1),
    ]
};
