//! Checks that projection nodes which divide the tenants by hash leave none out.

use super::facts::{Facts, Node};
use cloudlysis_core::placement::HashPart;

/// A part, such as `2/4`, for some of whose tenants no node has views.
pub(super) fn missing(facts: &Facts) -> Option<String> {
    let part_of =
        |node: &Node| HashPart::parse(node.info.setting("placement").as_str()?.strip_prefix("hash:")?);
    let projections = facts.nodes.iter().filter(|node| node.info.nodes.contains_key("projection"));
    let parts: Vec<HashPart> = projections.map(part_of).collect::<Option<_>>()?;

    first_gap(&parts).map(|HashPart { number, count }| format!("{number}/{count}"))
}

/// Parts of different sizes can cover each other, so they are compared as fractions.
fn first_gap(parts: &[HashPart]) -> Option<HashPart> {
    let covers = |part: &HashPart, start: &HashPart| {
        let start_of = |part: &HashPart, scale: u32| (part.number - 1) * scale;
        (start_of(part, start.count)..part.number * start.count).contains(&start_of(start, part.count))
    };

    // A gap begins at the first hash, or at the end of a part.
    let first = parts.first().map(|part| HashPart { number: 1, ..*part });
    let next = parts
        .iter()
        .filter(|part| part.number < part.count)
        .map(|part| HashPart { number: part.number + 1, ..*part });
    first.into_iter().chain(next).find(|start| !parts.iter().any(|part| covers(part, start)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gap_is_found_also_among_parts_of_different_sizes() {
        let parse = |text| HashPart::parse(text).expect("a part");
        for (parts, gap) in [
            ("1/2 2/2", None),
            ("1/2 3/4 4/4", None),
            ("2/2", Some("1/2")),
            ("1/3 2/2", Some("2/3")),
            ("1/4 2/4 3/4", Some("4/4")),
        ] {
            assert_eq!(first_gap(&Vec::from_iter(parts.split(' ').map(parse))), gap.map(parse), "{parts}");
        }
    }
}
