//! The functions that expressions may call, besides operators and macros.
//!
//! Most names and meanings are those of CEL and of its extension libraries. All functions are deterministic: there is no
//! clock and no randomness. `docs/expressions.md` has an example of each; a test compares it with [`FUNCTIONS`].
//!
//! Functions of the `cel` crate are used where they accept every JSON value and the size of their result is limited. The
//! others are in this folder. They take gas for what they read and create.

mod lists;
pub(super) mod macros;
mod numbers;
mod objects;
pub(super) mod text;
pub(super) mod time;

use super::gas::{spend, spend_text};
use super::value::as_text;
use cel::common::ast::{CallExpr, Expr as Node};
use cel::common::functions::Function as Implementation;
use cel::common::traits::Iterator as CelIterator;
use cel::common::types::{CelList, DYN_TYPE};
use cel::common::value::{CowVal, Val};
use cel::{Env, ExecutionError};

/// The maximum length of a text that a function creates, in bytes.
pub(super) const TEXT_BYTES_MAX: usize = 1 << 20;

/// The operands of a call. The target of a method is the first one.
type Operands<'b, 'v> = Vec<CowVal<'b, 'v>>;
type Answer<'b, 'v> = Result<CowVal<'b, 'v>, ExecutionError>;

/// A function that expressions may call.
pub(super) struct Function {
    /// The name in expressions, such as `replace` or `math.ceil`.
    pub(super) name: &'static str,
    pub(super) source: Source,
}

pub(super) enum Source {
    /// The function is in the `cel` crate.
    Cel {
        /// It reads its operands to the end, which costs gas.
        reads: bool,
    },
    /// The function is in this folder.
    Own { operands_min: usize, operands_max: usize, call: Implementation },
}

const fn cel(name: &'static str) -> Function {
    Function { name, source: Source::Cel { reads: false } }
}

const fn cel_reading(name: &'static str) -> Function {
    Function { name, source: Source::Cel { reads: true } }
}

/// A function of this folder, with the least and the most operands that it takes.
const fn own(name: &'static str, operands: (usize, usize), call: Implementation) -> Function {
    let (operands_min, operands_max) = operands;
    Function { name, source: Source::Own { operands_min, operands_max, call } }
}

pub(super) static FUNCTIONS: &[Function] = &[
    // Conversions
    cel("bool"),
    cel_reading("bytes"),
    cel("double"),
    cel("int"),
    cel("string"),
    cel("type"),
    cel("uint"),
    own("decimal", (1, 1), numbers::decimal),
    own("duration", (1, 1), time::duration),
    own("timestamp", (1, 2), time::timestamp),
    // Text
    own("size", (1, 1), objects::size),
    cel_reading("charAt"),
    cel_reading("contains"),
    cel("endsWith"),
    cel_reading("format"),
    cel_reading("indexOf"),
    own("join", (1, 2), text::join),
    cel_reading("lastIndexOf"),
    own("lower", (1, 1), text::lower),
    cel_reading("lowerAscii"),
    own("matches", (2, 2), text::matches),
    own("padEnd", (2, 3), text::pad_end),
    own("padStart", (2, 3), text::pad_start),
    own("replace", (3, 4), text::replace),
    cel_reading("reverse"),
    own("sha256", (1, 1), text::sha256),
    own("split", (2, 3), text::split),
    cel("startsWith"),
    cel_reading("strings.quote"),
    cel_reading("substring"),
    cel_reading("trim"),
    own("upper", (1, 1), text::upper),
    cel_reading("upperAscii"),
    own("urlEncode", (1, 1), text::url_encode),
    cel_reading("base64.decode"),
    cel_reading("base64.encode"),
    // Numbers
    cel("math.abs"),
    cel("math.bitAnd"),
    cel("math.bitNot"),
    cel("math.bitOr"),
    cel("math.bitShiftLeft"),
    cel("math.bitShiftRight"),
    cel("math.bitXor"),
    own("math.ceil", (1, 1), numbers::ceil),
    own("math.floor", (1, 1), numbers::floor),
    cel("math.isFinite"),
    cel("math.isInf"),
    cel("math.isNaN"),
    own("math.round", (1, 1), numbers::round_to_whole),
    cel("math.sign"),
    cel("math.sqrt"),
    own("math.trunc", (1, 1), numbers::trunc),
    own("divide", (3, 4), numbers::divide),
    own("formatted", (2, 4), numbers::formatted),
    own("round", (2, 3), numbers::round),
    // Lists
    own("distinct", (1, 1), lists::distinct),
    own("first", (1, 1), lists::first),
    cel_reading("flatten"),
    own("last", (1, 1), lists::last),
    own("lists.range", (1, 1), lists::range),
    own("max", (1, 1), lists::max),
    own("min", (1, 1), lists::min),
    cel_reading("slice"),
    own("sort", (1, 1), lists::sort),
    own("sum", (1, 1), lists::sum),
    own("sets.contains", (2, 2), lists::contains_all),
    own("sets.equivalent", (2, 2), lists::equivalent),
    own("sets.intersects", (2, 2), lists::intersects),
    // Objects and optional values
    own("get", (3, 3), objects::get),
    own("keys", (1, 1), objects::keys),
    own("merge", (2, 2), objects::merge),
    own("values", (1, 1), objects::values),
    cel("hasValue"),
    cel("optional.none"),
    cel("optional.of"),
    cel("optional.ofNonZeroValue"),
    cel("or"),
    cel("orValue"),
    cel("value"),
    // Times
    own("addDays", (2, 3), time::add_days),
    own("addMonths", (2, 3), time::add_months),
    own("date", (1, 2), time::date),
    own("getDate", (1, 2), time::get_date),
    own("getDayOfMonth", (1, 2), time::get_day_of_month),
    own("getDayOfWeek", (1, 2), time::get_day_of_week),
    own("getDayOfYear", (1, 2), time::get_day_of_year),
    own("getDays", (1, 1), time::get_days),
    own("getFullYear", (1, 2), time::get_full_year),
    own("getHours", (1, 2), time::get_hours),
    own("getMilliseconds", (1, 2), time::get_milliseconds),
    own("getMinutes", (1, 2), time::get_minutes),
    own("getMonth", (1, 2), time::get_month),
    own("getSeconds", (1, 2), time::get_seconds),
    own("startOfDay", (1, 2), time::start_of_day),
    own("startOfMonth", (1, 2), time::start_of_month),
    own("startOfWeek", (1, 2), time::start_of_week),
    own("startOfYear", (1, 2), time::start_of_year),
    own("strftime", (2, 3), time::strftime),
];

/// Functions that only macros call. An expression cannot contain these names.
static INTERNAL: &[Function] = &[
    own("@pairs", (1, 1), objects::pairs),
    own("@object", (1, 1), objects::object),
    own("@objectOfPairs", (1, 1), objects::object_of_pairs),
    own("@group", (1, 1), lists::group),
    own("@sortPairs", (1, 1), lists::sort_pairs),
    own("@all", (1, 1), lists::all),
    own("@exists", (1, 1), lists::exists),
    own("@existsOne", (1, 1), lists::exists_one),
];

/// The namespaces in the names of functions. They are not variables.
const NAMESPACES: [&str; 6] = ["base64", "lists", "math", "optional", "sets", "strings"];

/// The namespace in a call such as `math.ceil(x)`.
pub(super) fn namespace(call: &CallExpr) -> Option<&str> {
    let Node::Ident(name) = &call.target.as_ref()?.expr else { return None };
    NAMESPACES.contains(&name.as_str()).then_some(name)
}

/// The function that a call names.
pub(super) fn find(call: &CallExpr) -> Option<&'static Function> {
    let name = &call.func_name;
    if name.starts_with('@') {
        return INTERNAL.iter().find(|function| function.name == name);
    }
    let qualified = namespace(call).map(|namespace| format!("{namespace}.{name}"));
    let name = qualified.as_deref().unwrap_or(name);
    FUNCTIONS.iter().find(|function| function.name == name)
}

/// The name under which the evaluator knows a function of this folder.
pub(super) fn registered_name(name: &str) -> String {
    format!("@{}", name.trim_start_matches('@'))
}

/// Adds all functions to an environment.
pub(super) fn register(mut env: Env) -> Env {
    let added = "each function is added once";
    for extension in [cel::extensions::strings, cel::extensions::lists, cel::extensions::math] {
        env.add_extension(extension).expect(added);
    }
    env.add_extension(cel::extensions::encoders).expect(added);
    for Function { name, source } in FUNCTIONS.iter().chain(INTERNAL) {
        if let Source::Own { operands_min, operands_max, call } = source {
            let name = registered_name(name);
            for count in *operands_min..=*operands_max {
                let types = (0..count).map(|_| DYN_TYPE).collect();
                env.add_overload(&name, &format!("{name}/{count}"), types, *call).expect(added);
            }
        }
    }
    time::register(numbers::register(env))
}

fn failed(function: &str, detail: impl Into<String>) -> ExecutionError {
    ExecutionError::function_error(function, detail.into())
}

fn wrong_type(function: &str, expected: &str, value: &dyn Val) -> ExecutionError {
    failed(function, format!("expected {expected}, found a value of type {}", value.get_type().name()))
}

fn text_of<'a>(function: &str, value: &'a dyn Val) -> Result<&'a str, ExecutionError> {
    as_text(value).ok_or_else(|| wrong_type(function, "text", value))
}

fn whole_of(function: &str, value: &dyn Val) -> Result<i64, ExecutionError> {
    super::operations::whole_number(value).ok_or_else(|| wrong_type(function, "a whole number", value))
}

/// A new text. Takes gas for it.
fn new_text<'b, 'v>(function: &str, text: String) -> Answer<'b, 'v> {
    check_length(function, text.len())?;
    Ok(CowVal::owned(cel::common::types::CelString::from(text)))
}

/// Checks the length of a text before it is created, and takes gas for it.
fn check_length(function: &str, bytes: usize) -> Result<(), ExecutionError> {
    if bytes > TEXT_BYTES_MAX {
        let detail = format!("the result has {bytes} bytes; at most {TEXT_BYTES_MAX} are allowed");
        return Err(failed(function, detail));
    }
    spend_text(bytes)
}

/// The items of a list. Takes gas for them.
fn items_of<'b, 'v>(function: &str, list: CowVal<'b, 'v>) -> Result<Vec<Box<dyn Val + 'v>>, ExecutionError> {
    if list.get_type().kind() != cel::common::types::Kind::List {
        return Err(wrong_type(function, "a list", list.as_ref()));
    }

    // Move the items out of an owned list if possible, to save the copies.
    let items = match list {
        CowVal::Owned(list) => match Vec::<Box<dyn Val + 'v>>::try_from(list) {
            Ok(items) => items,
            Err(list) => cloned_items(list.as_ref()),
        },
        CowVal::Borrowed(list) => cloned_items(list),
    };
    spend(items.len() as u64)?;
    Ok(items)
}

fn cloned_items<'v>(list: &(dyn Val + 'v)) -> Vec<Box<dyn Val + 'v>> {
    let Some(iterable) = list.as_iterable() else { return Vec::new() };
    let mut items = Vec::new();
    let mut found = iterable.iter();
    while let Some(item) = CelIterator::next(found.as_mut()) {
        items.push(item.clone_as_boxed());
    }
    items
}

fn new_list<'b, 'v>(items: Vec<Box<dyn Val + 'v>>) -> CowVal<'b, 'v> {
    CowVal::owned(CelList::from(items))
}

/// The operands as an array; an error if there are not `N` of them.
pub(super) fn exactly<const N: usize, T>(args: Vec<T>) -> Result<[T; N], ExecutionError> {
    let actual = args.len();
    args.try_into().map_err(|_| ExecutionError::InvalidArgumentCount { expected: N, actual })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The results of these examples are checked with the examples of the other pages.
    #[test]
    fn the_manual_has_an_example_of_each_function() {
        let page = include_str!("../../../../../../docs/expressions.md");
        let examples: Vec<&str> = page.lines().filter(|line| line.starts_with("| `")).collect();
        for Function { name, .. } in FUNCTIONS {
            assert!(examples.iter().any(|line| line.contains(&format!("{name}("))), "{name}");
        }
    }
}
