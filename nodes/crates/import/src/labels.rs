//! The words with which spreadsheets and reports label a row of totals.

const LABELS: [&str; 26] = [
    "total",
    "totals",
    "subtotal",
    "subtotals",
    "sub-total",
    "sous-total",
    "sum",
    "summe",
    "gesamt",
    "insgesamt",
    "gesamtbetrag",
    "endsumme",
    "somme",
    "suma",
    "razem",
    "celkem",
    "summa",
    "toplam",
    "gesamtsumme",
    "gesamtergebnis",
    "zwischensumme",
    "totaal",
    "subtotaal",
    "totale",
    "итого",
    "合计",
];

/// Whether a word of the text is a label. `total-1` and `sum_insured` are one word each.
pub(crate) fn has_label(text: &str) -> bool {
    let words = text.split(|c: char| !c.is_alphanumeric() && !matches!(c, '-' | '_' | '.' | '/' | '@'));
    words.map(|word| word.trim_end_matches('.').to_lowercase()).any(|word| LABELS.contains(&word.as_str()))
}
