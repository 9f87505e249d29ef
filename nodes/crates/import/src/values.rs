//! Converts a cell to the JSON value of its type.
//!
//! A number or a date is read in both ways that it could be written. If the results differ, and the way of its column is not
//! known, it is ambiguous.

use crate::cells::unprotected;
use crate::numbers::MARKS;
use crate::options::{DateOrder, DecimalMark, Kind, Options};
use crate::{dates, labels, numbers};
use jiff::civil::{DateTime, Time};
use jiff::tz::TimeZone;
use serde_json::Value;

pub(crate) const ORDERS: [DateOrder; 2] = [DateOrder::DayFirst, DateOrder::MonthFirst];

const TRUE: [&str; 11] = ["true", "yes", "y", "1", "wahr", "ja", "vrai", "oui", "verdadero", "vero", "waar"];
const FALSE: [&str; 10] = ["false", "no", "n", "0", "falsch", "nein", "faux", "non", "falso", "onwaar"];

/// "Not available", where it has neither `/` nor a sign at its end.
const NOT_AVAILABLE: [&str; 9] =
    ["#NV", "#ND", "#NA", "#YOK", "#HIÁNYZIK", "#NENÍ_K_DISPOZICI", "#SAKNAS", "#GETTING_DATA", "#PUUTTUU"];

/// What LibreOffice writes before the number of an error.
const ERROR_WORDS: &str = "Err Error Errore Erreur Erro Fehler Fout Fel Feil Fejl Virhe Błąd Chyba Hiba Hata Ошибка エラー 错误 錯誤 오류";

/// Why a cell has no value.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum CellError {
    /// The text continues a sentence that begins with the cell.
    Invalid(String),
    /// The text says what it could be, and which option settles that.
    Ambiguous(String),
}

fn invalid(text: &str) -> CellError {
    CellError::Invalid(text.to_owned())
}

/// How the values of a column are written, as far as that is known.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Notation {
    pub(crate) mark: Option<DecimalMark>,
    pub(crate) order: Option<DateOrder>,
}

impl Notation {
    /// The other way to read the same cells.
    pub(crate) fn opposite(self) -> Self {
        let mark = self.mark.and_then(|own| MARKS.into_iter().find(|mark| *mark != own));
        let order = self.order.and_then(|own| ORDERS.into_iter().find(|order| *order != own));
        Self { mark, order }
    }

    /// What a cell proves: `12,5` has a decimal comma, and `31/01/2024` begins with the day.
    pub(crate) fn shown_by(cell: &str, kind: Option<Kind>) -> Self {
        match kind {
            Some(Kind::Integer | Kind::Number | Kind::Decimal) if cell.contains(['.', ',']) => {
                Self { mark: only(MARKS, |mark| numbers::parse(cell, mark).is_some()), order: None }
            }
            Some(Kind::Date | Kind::DateTime) => {
                Self { mark: None, order: only(ORDERS, |order| dates::parse(cell, order).is_some()) }
            }
            Some(
                Kind::Integer | Kind::Number | Kind::Decimal | Kind::String | Kind::Boolean | Kind::Json,
            )
            | None => Self::default(),
        }
    }
}

/// The way that fits, if the other one does not.
fn only<W: Copy>([first, second]: [W; 2], fits: impl Fn(W) -> bool) -> Option<W> {
    match (fits(first), fits(second)) {
        (true, false) => Some(first),
        (false, true) => Some(second),
        (true, true) | (false, false) => None,
    }
}

/// Reads a cell in the known way, or else in both. The error has two different results.
pub(crate) fn read_either<W: Copy, T: PartialEq>(
    known: Option<W>,
    ways: [W; 2],
    read: impl Fn(W) -> Option<T>,
) -> Result<Option<T>, [T; 2]> {
    if let Some(way) = known {
        return Ok(read(way));
    }
    match ways.map(read) {
        [Some(first), Some(second)] if first != second => Err([first, second]),
        [first, second] => Ok(first.or(second)),
    }
}

/// Converts the cells of one column.
pub(crate) struct Converter<'a> {
    pub(crate) column: &'a str,
    pub(crate) notation: Notation,
    pub(crate) options: &'a Options,
    pub(crate) zone: Option<&'a TimeZone>,
}

impl Converter<'_> {
    /// The value of a cell that is not empty. `kind` is `None` if neither the schema nor an option has one type for it.
    pub(crate) fn value(&self, cell: &str, kind: Option<Kind>) -> Result<Value, CellError> {
        match kind {
            None => self.untyped(cell).map(Value::String),
            Some(Kind::String) => self.string(cell).map(Value::String),
            Some(Kind::Integer) => self.integer(cell),
            Some(Kind::Number) => self.double(cell),
            Some(Kind::Decimal) => Ok(self.exact(cell)?.plain.into()),
            Some(Kind::Boolean) => boolean(cell),
            Some(Kind::Date) => self.date(cell),
            Some(Kind::DateTime) => self.date_time(cell),
            Some(Kind::Json) => self.json(&unprotected(cell)),
        }
    }

    /// The id of an aggregate. `1001.0` and `1,001` would be other aggregates than `1001`.
    pub(crate) fn id(&self, cell: &str) -> Result<String, CellError> {
        let id = self.string(cell)?;
        if !self.options.is_as_written && numbers::looks_formatted(&id) {
            return Err(invalid("may be a formatted number: write only its digits, or add --as-written"));
        }
        if !self.options.is_as_written && labels::has_label(&id) {
            return Err(invalid("may be the label of a total: remove the row, or add --as-written"));
        }
        Ok(id)
    }

    pub(crate) fn string(&self, cell: &str) -> Result<String, CellError> {
        if !self.options.is_as_written && is_formula_error(cell) {
            return Err(invalid("is the error of a formula: correct it, or add --as-written"));
        }
        if !self.options.is_as_written && numbers::looks_shortened(cell) {
            return Err(shortened());
        }
        Ok(unprotected(cell).into_owned())
    }

    fn untyped(&self, cell: &str) -> Result<String, CellError> {
        let could_be = if MARKS.iter().any(|mark| numbers::parse(cell, *mark).is_some()) {
            "integer, number, decimal"
        } else if cell.eq_ignore_ascii_case("true") || cell.eq_ignore_ascii_case("false") {
            "boolean"
        } else if cell.starts_with(['[', '{']) && serde_json::from_str::<Value>(cell).is_ok() {
            "json"
        } else {
            return self.string(cell);
        };
        Err(CellError::Ambiguous(format!(
            "the schema of the command does not give it one type; add --type '{}=TYPE' with {could_be} or string",
            self.column
        )))
    }

    fn number(&self, cell: &str) -> Result<numbers::Number, CellError> {
        let cell = unprotected(cell);
        match (read_either(self.notation.mark, MARKS, |mark| numbers::parse(&cell, mark)), self.notation.mark)
        {
            (Ok(Some(number)), _) => Ok(number),
            (Ok(None), None) => Err(invalid("is not a number")),
            (Ok(None), Some(DecimalMark::Point)) => Err(invalid("is not a number with a decimal point")),
            (Ok(None), Some(DecimalMark::Comma)) => Err(invalid("is not a number with a decimal comma")),
            (Err([point, comma]), _) => Err(CellError::Ambiguous(format!(
                "add `--decimal-mark point` for {}, or `--decimal-mark comma` for {}",
                point.plain, comma.plain
            ))),
        }
    }

    /// A number of which all digits are written.
    fn exact(&self, cell: &str) -> Result<numbers::Number, CellError> {
        let number = self.number(cell)?;
        if number.is_shortened && !self.options.is_as_written { Err(shortened()) } else { Ok(number) }
    }

    fn integer(&self, cell: &str) -> Result<Value, CellError> {
        let number = self.exact(cell)?;
        let digits = number.integer().ok_or_else(|| invalid("is not an integer"))?;
        integer_of(digits).ok_or_else(|| invalid("does not fit into 64 bits"))
    }

    fn double(&self, cell: &str) -> Result<Value, CellError> {
        let number = self.number(cell)?;
        // `12` and `12.0` must be the same command, because a spreadsheet saves one as the other.
        number.integer().and_then(integer_of).map_or_else(|| self.json(&double_text(&number.plain)), Ok)
    }

    fn json(&self, text: &str) -> Result<Value, CellError> {
        (self.options.check_numbers)(text)
            .map_err(|error| CellError::Invalid(format!("cannot be stored: {error}")))?;
        serde_json::from_str(text).map_err(|error| CellError::Invalid(format!("is not JSON: {error}")))
    }

    fn local_time(&self, cell: &str) -> Result<DateTime, CellError> {
        let is_dotted_month_first = dates::separator(cell) == '.'
            && Notation::shown_by(cell, Some(Kind::Date)).order == Some(DateOrder::MonthFirst);
        if is_dotted_month_first && self.notation.order.is_none() {
            return Err(invalid(
                "is not a date such as 31.01.2024: correct it, or add `--date-order month-first`",
            ));
        }

        match (
            read_either(self.notation.order, ORDERS, |order| dates::parse(cell, order)),
            self.notation.order,
        ) {
            (Ok(Some(time)), _) => Ok(time),
            (Ok(None), None) => Err(invalid("is not a date such as 2024-01-31")),
            (Ok(None), Some(DateOrder::DayFirst)) => Err(invalid("is not a date such as 31/01/2024")),
            (Ok(None), Some(DateOrder::MonthFirst)) => Err(invalid("is not a date such as 01/31/2024")),
            (Err([day_first, month_first]), _) => Err(CellError::Ambiguous(format!(
                "add `--date-order day-first` for {}, or `--date-order month-first` for {}",
                day_first.date(),
                month_first.date()
            ))),
        }
    }

    fn date(&self, cell: &str) -> Result<Value, CellError> {
        let time = self.local_time(cell)?;
        if time.time() != Time::midnight() {
            return Err(invalid("has a time of day, but the field is a date"));
        }
        Ok(time.date().to_string().into())
    }

    fn date_time(&self, cell: &str) -> Result<Value, CellError> {
        if let Some(time) = dates::with_offset(cell) {
            return Ok(time.into());
        }

        let time = self.local_time(cell)?;
        let question =
            "it has no time zone; add one, such as `--time-zone UTC` or `--time-zone Europe/Berlin`";
        let zone = self.zone.ok_or_else(|| CellError::Ambiguous(question.to_owned()))?;
        let time = dates::in_zone(time, zone);
        time.map(Value::String)
            .ok_or_else(|| invalid("is skipped or repeated when the clocks change, or is after 9999 in UTC: write it with an offset"))
    }
}

/// Whether a cell is what a spreadsheet writes for a formula that has failed: `#VALUE!`, `#NOM?`, `#N/D` or
/// `Err:502`. A column that is too narrow has `###`.
fn is_formula_error(cell: &str) -> bool {
    if let Some((word, code)) = cell.split_once(':') {
        let is_code =
            code.len() == 3 && code.starts_with('5') && code.bytes().all(|digit| digit.is_ascii_digit());
        return is_code && ERROR_WORDS.split(' ').any(|known| known == word);
    }

    let Some(name) = cell.strip_prefix('#') else { return false };
    let has_form = name.chars().any(char::is_uppercase) && !name.chars().any(char::is_lowercase);
    let is_not_available = NOT_AVAILABLE.contains(&cell)
        || (name.chars().count() == 3
            && name.chars().nth(1) == Some('/')
            && !name.contains(char::is_numeric));
    let is_too_narrow = cell.len() >= 3 && cell.bytes().all(|sign| sign == b'#');
    (has_form && (name.ends_with(['!', '?']) || is_not_available)) || is_too_narrow
}

/// JSON for a number with a fraction, or for one that is too large for an integer.
fn double_text(plain: &str) -> String {
    if plain.contains('.') { plain.to_owned() } else { format!("{plain}.0") }
}

fn shortened() -> CellError {
    invalid("may have lost digits in a spreadsheet: write all of them, or add --as-written")
}

fn integer_of(digits: &str) -> Option<Value> {
    digits.parse::<i64>().map(Value::from).or_else(|_| digits.parse::<u64>().map(Value::from)).ok()
}

pub(crate) fn boolean(cell: &str) -> Result<Value, CellError> {
    let is_among = |words: &[&str]| words.iter().any(|word| word.eq_ignore_ascii_case(cell));
    match (is_among(&TRUE), is_among(&FALSE)) {
        (false, false) => Err(invalid("is neither true nor false")),
        (is_true, _) => Ok(is_true.into()),
    }
}
