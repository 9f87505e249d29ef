//! Finds the known name that is most similar to a misspelt one, for "did you mean" messages.

use strsim::osa_distance;

/// The known name that is most similar to `wrong`, if the difference is small enough for a typing mistake.
pub fn closest<'k>(wrong: &str, known: impl IntoIterator<Item = &'k str>) -> Option<&'k str> {
    let typos_max = (wrong.chars().count() / 3).clamp(1, 3);
    known
        .into_iter()
        .map(|name| (osa_distance(wrong, name), name))
        .filter(|(distance, _)| *distance <= typos_max)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, name)| name)
}

/// The help for an unknown name: a similar name, or else all names.
pub fn proposal<'k>(wrong: &str, known: impl Iterator<Item = &'k str>) -> String {
    let known: Vec<&str> = known.collect();
    match closest(wrong, known.iter().copied()) {
        Some(close) => format!("did you mean `{close}`?"),
        None if known.is_empty() => "none is defined".to_owned(),
        None => format!("known: {}", known.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn similar_names_are_found_and_others_are_not() {
        let known = ["aggregate", "initial_state", "commands", "events"];
        assert_eq!(closest("comands", known), Some("commands"));
        assert_eq!(closest("evnets", known), Some("events"));
        assert_eq!(closest("intial_state", known), Some("initial_state"));
        assert_eq!(closest("colour", known), None);
        assert_eq!(closest("", known), None);
    }
}
