//! The names of operations and components. Generators of clients turn them into names of functions, types and files.

use std::collections::BTreeSet;

/// Names that stay different when a generator changes their case and punctuation.
#[derive(Debug, Default)]
pub(super) struct Names(BTreeSet<String>);

impl Names {
    /// The name itself, or with a number if it is used already.
    pub(super) fn unique(&mut self, name: &str) -> String {
        let mut numbered = (2_u32..).map(|number| format!("{name}{number}"));
        let mut candidate = name.to_owned();
        while !self.0.insert(words(&candidate).concat()) {
            candidate = numbered.next().unwrap_or_default();
        }
        candidate
    }
}

/// The words of a name, in lower case. They are separated by punctuation, or begin with a capital letter.
fn words(name: &str) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    let mut before = ' ';
    for character in name.chars() {
        if character.is_ascii_alphanumeric() {
            let is_capital = character.is_ascii_uppercase() && !before.is_ascii_uppercase();
            if is_capital || !before.is_ascii_alphanumeric() {
                words.push(String::new());
            }
            if let Some(word) = words.last_mut() {
                word.push(character.to_ascii_lowercase());
            }
        }
        before = character;
    }
    words
}

/// The name of an operation, such as `list_order_summary`.
pub(super) fn operation(parts: &[&str]) -> String {
    parts.iter().flat_map(|part| words(part)).collect::<Vec<_>>().join("_")
}

/// The name of a component, such as `OrderSummary`.
pub(super) fn component(parts: &[&str]) -> String {
    let capitalised = |word: String| {
        let (first, rest) = word.split_at(1);
        first.to_ascii_uppercase() + rest
    };
    parts.iter().flat_map(|part| words(part)).map(capitalised).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_have_the_usual_form() {
        assert_eq!(operation(&["list", "orderSummary-EU"]), "list_order_summary_eu");
        assert_eq!(component(&["place", "tax_free-order"]), "PlaceTaxFreeOrder");
        assert_eq!(component(&["é"]), "");
    }

    #[test]
    fn names_that_a_generator_could_confuse_get_a_number() {
        let mut names = Names::default();
        let unique = ["a_b", "a-b", "AB", "a_b2", "c"].map(|name| names.unique(name));
        assert_eq!(unique, ["a_b", "a-b2", "AB3", "a_b22", "c"]);
    }
}
