//! The pages of the manual: the index has them all, their excerpts are true, and they use the usual terms.

use crate::assert_none;
use crate::tree::{self, File};

/// Words that the manual avoids, with the term that readers search for.
const TERMS: [(&str, &str); 6] = [
    (" an answer", "response"),
    (" the answer ", "response"),
    ("whole number", "integer"),
    ("processor", "CPU"),
    ("manual action", "parked"),
    (" a text ", "string"),
];

fn pages() -> impl Iterator<Item = &'static File> {
    let is_page = |path: &str| path == "README.md" || (path.starts_with("docs/") && path.ends_with(".md"));
    tree::files().iter().filter(move |file| is_page(&file.path))
}

#[test]
fn the_index_links_every_page() {
    let index = tree::text_of("docs/README.md");
    let names = pages().filter_map(|page| page.path.strip_prefix("docs/"));
    let missing = names.filter(|name| {
        !name.ends_with("README.md") && !name.contains("decisions/") && !index.contains(&format!("]({name})"))
    });
    assert_none(&Vec::from_iter(missing.map(|name| format!("docs/README.md does not link {name}"))));
}

/// An excerpt is a block of YAML whose first line names a file of the examples.
#[test]
fn excerpts_are_parts_of_their_files() {
    let mut count = 0;
    let mut outdated = Vec::new();
    for page in pages() {
        for block in page.text.split("```yaml\n# examples/").skip(1) {
            let (name, rest) = block.split_once('\n').expect("a name");
            let (excerpt, _) = rest.split_once("```").expect("the end of the block");

            count += 1;
            if !tree::text_of(&format!("examples/{name}")).contains(excerpt) {
                outdated.push(format!("{}: the excerpt is not in examples/{name}", page.path));
            }
        }
    }
    assert_none(&outdated);
    assert!(count > 10, "{count} excerpts were found");
}

#[test]
fn the_manual_uses_the_usual_terms() {
    let mut problems = Vec::new();
    for page in pages() {
        let text = page.text.to_lowercase().replace('\n', " ");
        for (word, term) in TERMS.iter().filter(|(word, _)| text.contains(word)) {
            problems.push(format!("{}: write \"{term}\" instead of \"{}\"", page.path, word.trim()));
        }
    }
    assert_none(&problems);
}
