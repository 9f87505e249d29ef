//! Compares what a program writes with what its receiver needs.

use crate::cel::{Kind, Object, Type};
use crate::program::Reads;
use crate::source::suggest::closest;

/// A message and its help.
pub(super) type Misfit = (String, Option<String>);

/// The parts of a value that can never match its schema. `is_whole`: no other program adds fields to it.
pub(super) fn misfits(name: &str, written: &Type, declared: &Type, is_whole: bool) -> Vec<Misfit> {
    let mut found = Vec::new();
    collect(name, written, declared, is_whole, &mut found);
    found
}

fn collect(name: &str, written: &Type, declared: &Type, is_whole: bool, out: &mut Vec<Misfit>) {
    if [written, declared].iter().any(|side| side.is_dynamic() || side.is_never()) {
        return;
    }

    // A value that may be null is usually not null where it is used.
    let is_only_null = written.kinds().all(|kind| kind == Kind::Null);
    let mut kinds = written.kinds().filter(|kind| is_only_null || *kind != Kind::Null);
    if !kinds.any(|kind| declared.kinds().any(|allowed| fits(kind, allowed))) {
        out.push((
            format!("`{name}` is {written}, but its schema needs {declared}"),
            conversion(written, declared),
        ));
        return;
    }

    if let Some((strings, allowed)) = written.strings().zip(declared.strings())
        && strings.is_disjoint(allowed)
        && let Some(first) = strings.first()
    {
        let help = closest(first, allowed.iter().map(String::as_str))
            .map(|close| format!("did you mean `{close}`?"));
        out.push((format!("the schema of `{name}` does not allow `{first}`"), help));
    }
    if let Some((written, declared)) = written.as_list().zip(declared.as_list()) {
        collect(&format!("{name}[]"), written, declared, true, out);
    }
    if let Some((written, declared)) = written.as_object().zip(declared.as_object()) {
        collect_in_object(name, written, declared, is_whole, out);
    }
}

fn collect_in_object(name: &str, written: &Object, declared: &Object, is_whole: bool, out: &mut Vec<Misfit>) {
    let unwritten =
        || declared.fields.keys().filter(|field| !written.fields.contains_key(*field)).map(String::as_str);
    let earlier = out.len();
    for (field, value) in &written.fields {
        let is_unknown = !declared.is_open && !declared.fields.contains_key(field);
        let close = closest(field, unwritten());
        if is_unknown && (declared.others.is_never() || close.is_some()) {
            let help = close.map(|close| format!("did you mean `{close}`?"));
            out.push((format!("the schema of `{name}` has no field `{field}`"), help));
        } else {
            collect(&format!("{name}.{field}"), value, declared.field(field), true, out);
        }
    }

    let is_complete = is_whole && written.others.is_never() && out.len() == earlier;
    for field in unwritten().filter(|field| is_complete && declared.required.contains(*field)) {
        out.push((format!("`{name}.{field}` is missing, but its schema requires it"), None));
    }
}

fn fits(written: Kind, allowed: Kind) -> bool {
    let has_plain_string = written.restored() == Kind::String || allowed.restored() == Kind::String;
    let are_strings = written.is_string() && allowed.is_string();
    written.restored() == allowed.restored()
        || (are_strings && has_plain_string)
        || (written == Kind::Int && allowed == Kind::Double)
}

fn conversion(written: &Type, declared: &Type) -> Option<String> {
    let help = if declared.has(Kind::StoredDecimal) {
        "`decimal(x)` makes a decimal of a number"
    } else if declared.has(Kind::Int) && (written.has(Kind::Double) || written.has(Kind::StoredDecimal)) {
        "`int(x)` makes an integer of a number; a decimal is a string in JSON"
    } else if declared.has(Kind::String) {
        "`string(x)` makes a string of a value"
    } else {
        return None;
    };
    Some(help.to_owned())
}

/// The fields that a receiver without a schema reads, and that a payload lacks. `reads_all`: it reads them for every payload.
pub(super) fn missing_fields(
    receiver: &str,
    payload: &Type,
    readers: &[&Reads],
    reads_all: bool,
) -> Vec<Misfit> {
    let nothing = Object::default();
    let is_only_null = !payload.is_never() && payload.kinds().all(|kind| kind == Kind::Null);
    let sent = payload.as_object().or(is_only_null.then_some(&nothing));
    let Some(sent) = sent.filter(|sent| sent.others.is_never() && !payload.is_dynamic()) else {
        return Vec::new();
    };

    let mut read: Vec<&str> = readers.iter().flat_map(|reads| reads.payload_fields()).collect();
    read.sort_unstable();
    read.dedup();

    let unread = || sent.fields.keys().map(String::as_str).filter(|field| !read.contains(field));
    let missing = read.iter().filter(|field| !sent.fields.contains_key(**field));
    missing
        .map(|field| (field, closest(field, unread())))
        .filter(|(_, close)| reads_all || close.is_some())
        .map(|(field, close)| {
            let help = close.map(|close| format!("it has `{close}`"));
            (format!("{receiver} reads `{field}`, which this payload does not have"), help)
        })
        .collect()
}
