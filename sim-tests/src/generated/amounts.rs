//! How the versions of a generated application represent an amount of money, and the expressions that convert it.
//!
//! Each place that stores the amount has a form. Each program converts from the form that it reads to the form that it writes.
//! So a version charges the right amount, whatever its forms are.

use serde_json::{Value, json};
use std::fmt;

/// The part of each amount that a form can leave out, in cents.
const FEE_CENTS: i64 = 300;

cloudlysis_machine::named_enum! {
    /// A place that stores the amount, in the order in which the amount passes them.
    pub enum Carrier {
        Event = "the event",
        State = "the state",
        ChildPayload = "the child's payload",
        ChildState = "the child's state",
        JobResult = "the job's result",
        ChildResult = "the child's result",
        Call = "the effect's payload",
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Unit {
    #[default]
    Cents,
    Euros,
    /// Euros as a decimal.
    Decimal,
}

/// The name and the meaning of the field with the amount. Clients, workers and the service use the default.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Form {
    /// The number of the deployment that has named the field; 0 for the first name.
    pub named_by: usize,
    pub unit: Unit,
    pub omits_fee: bool,
}

impl Form {
    pub fn field(self) -> String {
        if self.named_by == 0 { "cents".to_owned() } else { format!("amount{}", self.named_by) }
    }

    /// The value of the field for an amount in cents. All amounts are whole euros.
    pub fn value_of(self, cents: i64) -> Value {
        let cents = cents - self.omitted_cents();
        match self.unit {
            Unit::Cents => json!(cents),
            Unit::Euros => json!(cents / 100),
            Unit::Decimal => json!(format!("{}.00", cents / 100)),
        }
    }

    const fn omitted_cents(self) -> i64 {
        if self.omits_fee { FEE_CENTS } else { 0 }
    }

    /// The expression that reads the field of an object.
    pub(super) fn read(self, object: &str, is_optional: bool) -> String {
        let field = self.field();
        match (is_optional, self.unit) {
            (false, _) => format!("{object}.{field}"),
            (true, Unit::Cents | Unit::Euros) => format!("{object}.?{field}.orValue(0)"),
            (true, Unit::Decimal) => format!("{object}.?{field}.orValue('0.00')"),
        }
    }

    /// The expression that gives a value of this form the meaning of another, and adds some cents.
    ///
    /// It is `value` itself if both forms have one meaning. So a program stays unchanged if both change in the same way.
    pub(super) fn convert(self, value: &str, to: Self, added_cents: i64) -> String {
        let added_cents = added_cents + self.omitted_cents() - to.omitted_cents();
        if self.unit == to.unit && added_cents == 0 {
            // `validate` objects to a plain copy of decimal euros into a field that is named `cents`.
            let looks_wrong = self.unit == Unit::Decimal && self.named_by != 0 && to.named_by == 0;
            return if looks_wrong { format!("decimal({value})") } else { value.to_owned() };
        }

        let cents = match self.unit {
            Unit::Cents => value.to_owned(),
            Unit::Euros => format!("{value} * 100"),
            Unit::Decimal => format!("int(decimal({value}) * 100)"),
        };
        let cents = if added_cents == 0 { cents } else { format!("({cents} + {added_cents})") };
        match to.unit {
            Unit::Cents => cents,
            Unit::Euros => format!("{cents} / 100"),
            Unit::Decimal => format!("decimal({cents}).divide(100, 2)"),
        }
    }
}

impl fmt::Display for Form {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let unit = match self.unit {
            Unit::Cents => "cents",
            Unit::Euros => "euros",
            Unit::Decimal => "decimal euros",
        };
        write!(f, "`{}` in {unit}{}", self.field(), if self.omits_fee { " without the fee" } else { "" })
    }
}
