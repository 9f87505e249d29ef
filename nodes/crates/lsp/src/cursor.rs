//! Finds the key or the value at the cursor.
//!
//! As in rust-analyzer, a marker is inserted there before the text is parsed. So an empty place has a node too.

use crate::positions::Lines;
use crate::recovery;
use cloudlysis_core::manifest::json_schema::FileKind;
use cloudlysis_core::source::yaml::{Key, Node, Span, Yaml};
use std::rc::Rc;

const MARKER: &str = "CursorIsHere";

#[derive(Clone, Debug)]
pub(crate) struct Cursor {
    pub(crate) file: String,
    pub(crate) kind: FileKind,
    pub(crate) root: Rc<Node>,
    pub(crate) is_key: bool,
    /// Whether its line has only one word, perhaps after a dash. That may become a key.
    pub(crate) is_alone: bool,
    /// The key or the value up to the cursor, and its rest.
    pub(crate) before: String,
    pub(crate) after: String,
    offset: usize,
    /// The position of each entry or item on the way from the root.
    route: Vec<usize>,
}

pub(crate) fn is_in_name(c: char) -> bool {
    c.is_ascii_alphanumeric() || "_-.".contains(c)
}

impl Cursor {
    /// `None` in a comment, and where the text cannot be repaired.
    pub(crate) fn at(file: &str, text: &str, offset: usize) -> Option<Self> {
        let kind = FileKind::of_path(file)?;
        let lines = Lines::of(text);
        let Span { start, end } = lines.line(lines.number_at(offset));
        let line = [&text[start..offset], MARKER, &text[offset..end]].concat();

        let is_word = |text: &str| text.trim().chars().all(is_in_name);
        let is_trigger = |text: &str| is_word(text) && text.contains('.');
        let is_key = line
            .rsplit_once(',')
            .map_or(is_word(&line), |(first, last)| first.split(',').all(is_trigger) && is_word(last));
        let ending = if is_key { ":".to_owned() } else { closers(&line) };
        let [plain, ended] =
            ["", &ending].map(|ending| [&text[..start], &line, ending, &text[end..]].concat());

        let valid = [&ended, &plain].into_iter().filter_map(|text| recovery::parse_strictly(text).ok());
        let cut_off = &ended[..start + line.len() + ending.len()];
        let mut trees = valid.chain([&ended, cut_off].into_iter().filter_map(recovery::parse));

        trees.find_map(|mut root| {
            let mut route = Vec::new();
            let (scalar, is_key) = find_marker(&mut root, &mut route)?;
            let (before, after) =
                scalar.split_once(MARKER).map(|(before, after)| (before.to_owned(), after.to_owned()))?;
            *scalar = format!("{before}{after}");

            Some(Self {
                file: file.to_owned(),
                kind,
                root: Rc::new(root),
                is_key,
                is_alone: is_word(line.trim_start().trim_start_matches("- ")),
                before,
                after,
                offset,
                route,
            })
        })
    }

    /// A cursor at the end of each key and of each string of a file.
    pub(crate) fn everywhere(file: &str, text: &str) -> Vec<Self> {
        let Some((kind, root)) = FileKind::of_path(file).zip(recovery::parse(text).map(Rc::new)) else {
            return Vec::new();
        };
        let cursor = |Key { span, text }: Key, route: &[usize], is_key: bool| Self {
            file: file.to_owned(),
            kind,
            root: Rc::clone(&root),
            is_key,
            is_alone: false,
            before: text,
            after: String::new(),
            offset: span.end,
            route: route.to_vec(),
        };

        let mut all = Vec::new();
        let mut pending = vec![(&*root, Vec::new())];
        while let Some((node, route)) = pending.pop() {
            all.extend(node.as_key().map(|string| cursor(string, &route, false)));

            let entries = node.entries().iter().map(|(key, value)| (Some(key), value));
            for (position, (key, value)) in
                entries.chain(node.items().iter().map(|item| (None, item))).enumerate()
            {
                let route = [&route[..], &[position]].concat();
                all.extend(key.map(|key| cursor(key.clone(), &route, true)));
                pending.push((value, route));
            }
        }
        all.sort_by_key(|cursor| cursor.offset);
        all
    }

    /// The string at the cursor, or the value of its key.
    pub(crate) fn node(&self) -> &Node {
        self.route.iter().fold(&*self.root, |node, position| {
            node.entries().get(*position).map_or_else(|| &node.items()[*position], |(_, value)| value)
        })
    }

    /// The whole key or string at the cursor, without its quotes.
    pub(crate) fn text(&self) -> Option<Key> {
        let key = self.path().last().and_then(|(object, name)| object.key(name)).cloned();
        let Key { span, text } = if self.is_key { key? } else { self.node().as_key()? };

        let quote = usize::from(span.end - span.start == text.len() + 2);
        Some(Key { span: Span { start: span.start + quote, end: span.end - quote }, text })
    }

    /// Each object around the cursor, with the key that leads to it. Lists are left out.
    pub(crate) fn path(&self) -> Vec<(&Node, &str)> {
        let mut path = Vec::new();
        let mut node = &*self.root;
        for position in &self.route {
            node = match node.entries().get(*position) {
                Some((key, value)) => {
                    path.push((node, key.text.as_str()));
                    value
                }
                None => &node.items()[*position],
            };
        }
        path
    }

    /// The keys above the cursor, without the one that it is in.
    pub(crate) fn keys(&self) -> Vec<&str> {
        let path = self.path();
        path[..path.len() - usize::from(self.is_key)].iter().map(|(_, key)| *key).collect()
    }

    /// The string in a field of the object that has the last of these [keys](Self::keys).
    pub(crate) fn sibling(&self, field: &str) -> Option<&str> {
        let (object, _) = self.path()[self.keys().len().checked_sub(1)?];
        object.field(field)?.as_text()
    }

    pub(crate) fn is_in_variable(&self) -> bool {
        self.before.trim_end_matches(is_in_name).ends_with("${var:")
    }

    /// The name of what its file defines.
    pub(crate) fn owner(&self) -> Option<&str> {
        self.root.field(self.kind.as_str())?.as_text()
    }

    /// The word around the cursor, and its place in the file.
    pub(crate) fn word(&self, is_in_word: fn(char) -> bool) -> (String, Span) {
        let head = &self.before[self.before.trim_end_matches(is_in_word).len()..];
        let tail = self.after.split(|c| !is_in_word(c)).next().unwrap_or_default();
        (
            format!("{head}{tail}"),
            Span { start: self.offset.saturating_sub(head.len()), end: self.offset + tail.len() },
        )
    }
}

/// The string with the marker, and whether it is a key.
fn find_marker<'n>(node: &'n mut Node, route: &mut Vec<usize>) -> Option<(&'n mut String, bool)> {
    let children: Vec<_> = match &mut node.value {
        Yaml::Text(text) => return text.contains(MARKER).then_some((text, false)),
        Yaml::Map(entries) => entries.iter_mut().map(|(key, value)| (Some(&mut key.text), value)).collect(),
        Yaml::List(items) => items.iter_mut().map(|item| (None, item)).collect(),
        Yaml::Null | Yaml::Bool(_) | Yaml::Int(_) | Yaml::Float(_) => return None,
    };

    for (position, (key, value)) in children.into_iter().enumerate() {
        route.push(position);
        let in_key = key.filter(|key| key.contains(MARKER)).map(|key| (key, true));
        if let Some(found) = in_key.or_else(|| find_marker(value, route)) {
            return Some(found);
        }
        route.pop();
    }
    None
}

/// The quotes and brackets that a text leaves open, with their offsets.
pub(crate) fn left_open(text: &str) -> Vec<(usize, char)> {
    let mut open: Vec<(usize, char)> = Vec::new();
    let mut characters = text.char_indices();
    while let Some((at, c)) = characters.next() {
        match (open.last().map(|(_, opener)| *opener), c) {
            (Some('"' | '\''), '\\') => _ = characters.next(),
            (Some(opener), _) if closer_of(opener) == c => _ = open.pop(),
            (Some('"' | '\''), _) => {}
            (_, '"' | '\'' | '(' | '[' | '{') => open.push((at, c)),
            _ => {}
        }
    }
    open
}

const fn closer_of(opener: char) -> char {
    match opener {
        '(' => ')',
        '[' => ']',
        '{' => '}',
        quote => quote,
    }
}

fn closers(line: &str) -> String {
    left_open(line).into_iter().rev().map(|(_, opener)| closer_of(opener)).collect()
}
