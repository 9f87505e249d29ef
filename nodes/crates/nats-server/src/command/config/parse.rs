//! The parser for the configuration language of the original server.
//!
//! ```text
//!  # a comment                          // another
//!  { "port": 4222 }                     the whole file may be in braces, as in JSON
//!  port: 4222                           a key, then ':', '=' or white space, then a value
//!  tls { cert_file = "a.pem" }          a map; its entries end with a new line, ',' or ';'
//!  users = [ {user: a}, {user: b} ]     an array
//!  max_payload: 1MB                     k, m, g, t, p, e are powers of 1000; followed by b, i or ib, of 1024
//!  limit: $LIMIT                        the value of an earlier entry or of an environment variable
//!  include "users.conf"                 inserts the entries of another file
//! ```
//!
//! A string in single quotes has no escapes. A string in double quotes can contain `\n`, `\t`, `\r`, `\"`, `\\` and
//! `\x41`. A block in parentheses contains whole lines. A string without quotes ends at the next white space or
//! separator.
//!
//! Limits: the depth of maps and arrays, and the depth of included files.
//!
//! Difference from the original server: only the first syntax error is reported.

use super::value::{Entry, FilePosition, Node, Problem, Value, sized};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum depth of maps and arrays.
const DEPTH_MAX: usize = 64;
/// Maximum depth of included files.
const INCLUDES_MAX: usize = 10;

/// The source of files and environment variables.
pub trait Environment {
    /// Returns the text of a file.
    fn file(&self, path: &Path) -> Result<String, String>;
    /// Returns an environment variable.
    fn variable(&self, name: &str) -> Option<String>;
}

type Read<T> = Result<T, Problem>;

/// Parses a file and all included files.
pub(crate) fn parse(path: &Path, environment: &dyn Environment) -> Read<Vec<Entry>> {
    let place = FilePosition { file: path.display().to_string().into(), line: 0, column: 0 };
    let text = environment.file(path).map_err(|text| Problem { at: place, text })?;
    let mut open_maps = vec![Vec::new()];
    Parser::new(path, &text, environment, 0, &mut open_maps).document()?;
    Ok(open_maps.pop().unwrap_or_default())
}

struct Parser<'p> {
    path: PathBuf,
    file: Arc<str>,
    text: &'p str,
    at: usize,
    line: usize,
    line_start: usize,
    environment: &'p dyn Environment,
    includes: usize,
    /// The maps that are not closed yet, outermost first. Variables are looked up in them.
    open_maps: &'p mut Vec<Vec<Entry>>,
    depth: usize,
}

impl<'p> Parser<'p> {
    /// A parser at the start of `text`. `includes` is the depth of included files. Entries go to the last of `open_maps`.
    fn new(
        path: &Path,
        text: &'p str,
        environment: &'p dyn Environment,
        includes: usize,
        open_maps: &'p mut Vec<Vec<Entry>>,
    ) -> Self {
        Self {
            path: path.to_owned(),
            file: path.display().to_string().into(),
            text,
            at: 0,
            line: 1,
            line_start: 0,
            environment,
            includes,
            open_maps,
            depth: 0,
        }
    }

    fn place(&self) -> FilePosition {
        let column = self.text[self.line_start..self.at].chars().count();
        FilePosition { file: self.file.clone(), line: self.line, column }
    }

    fn fail<T>(&self, text: impl Into<String>) -> Read<T> {
        Err(Problem { at: self.place(), text: text.into() })
    }

    fn rest(&self) -> &'p str {
        &self.text[self.at..]
    }

    fn peek(&self) -> Option<char> {
        self.rest().chars().next()
    }

    fn next(&mut self) -> Option<char> {
        let letter = self.peek()?;
        self.at += letter.len_utf8();
        if letter == '\n' {
            self.line += 1;
            self.line_start = self.at;
        }
        Some(letter)
    }

    fn skip_while(&mut self, is_skipped: impl Fn(char) -> bool) {
        while self.peek().is_some_and(&is_skipped) {
            self.next();
        }
    }

    /// Skips white space and comments, and the characters for which `is_ignored` returns true.
    fn skip(&mut self, is_ignored: impl Fn(char) -> bool) {
        loop {
            self.skip_while(|letter| is_blank(letter) || is_ignored(letter));
            if self.peek() != Some('#') && !self.rest().starts_with("//") {
                return;
            }
            self.skip_while(|letter| letter != '\n');
        }
    }

    /// Skips white space and comments up to the end of the line.
    fn skip_in_line(&mut self) {
        self.skip(|_| false);
    }

    /// Parses a file: entries, or one map of entries.
    fn document(&mut self) -> Read<()> {
        self.skip(|letter| letter == '\n');
        if self.peek() != Some('{') {
            return self.entries(None);
        }
        self.next();
        self.entries(Some('}'))?;
        self.skip(|letter| letter == '\n');
        match self.peek() {
            None => Ok(()),
            Some(letter) => self.fail(format!("expected the end of the file, got {letter:?}")),
        }
    }

    /// Parses the entries of the innermost open map, up to its end.
    fn entries(&mut self, end: Option<char>) -> Read<()> {
        loop {
            self.skip(|letter| matches!(letter, '\n' | ',' | ';'));
            let at = self.place();
            match self.peek() {
                // A map without a closing character ends with the file.
                None if end.is_none() => return Ok(()),
                None => return self.fail("a map is not closed"),
                Some(letter) if Some(letter) == end => {
                    self.next();
                    return Ok(());
                }
                Some(_) => {}
            }

            let key = self.key()?;

            // With `:` or `=` after it, `include` is an ordinary key.
            if key == "include" && !self.rest().trim_start_matches(is_blank).starts_with([':', '=']) {
                self.include()?;
                continue;
            }

            self.skip_in_line();
            if let Some(':' | '=') = self.peek() {
                self.next();
            }
            let node = self.value()?;
            self.expect_end_of_value()?;
            self.insert(Entry { at, key, node, used: false });
        }
    }

    fn insert(&mut self, entry: Entry) {
        if let Some(entries) = self.open_maps.last_mut() {
            // If a key is repeated, the last entry counts.
            entries.retain(|previous| previous.key != entry.key);
            entries.push(entry);
        }
    }

    fn key(&mut self) -> Read<String> {
        match self.peek() {
            Some(quote @ ('"' | '\'')) => self.quoted(quote),
            Some(letter) if !is_separator(letter) => {
                let start = self.at;
                self.skip_while(|letter| !is_blank(letter) && !matches!(letter, ':' | '=' | '\n'));
                Ok(self.text[start..self.at].to_owned())
            }
            Some(letter) => self.fail(format!("expected a key, got {letter:?}")),
            None => self.fail("expected a key, got the end of the file"),
        }
    }

    /// Checks that nothing follows the value in its line.
    fn expect_end_of_value(&mut self) -> Read<()> {
        self.skip_in_line();
        match self.peek() {
            None | Some('\n' | ',' | ';' | '}' | ']') => Ok(()),
            Some(letter) => self.fail(format!("expected the end of a value, got {letter:?}")),
        }
    }

    /// Reads the name after `include`, and adds the entries of that file to the innermost open map.
    fn include(&mut self) -> Read<()> {
        self.skip_in_line();
        let name = match self.peek() {
            Some(quote @ ('"' | '\'')) => self.quoted(quote)?,
            _ => self.bare().to_owned(),
        };
        if self.includes >= INCLUDES_MAX {
            return self.fail("too many nested include files");
        }

        let path = self.path.parent().unwrap_or(Path::new("")).join(name);
        let text = match self.environment.file(&path) {
            Ok(text) => text,
            Err(err) => return self.fail(format!("error parsing include file {:?}, {err}", path.display())),
        };
        Parser::new(&path, &text, self.environment, self.includes + 1, self.open_maps).entries(None)?;
        self.expect_end_of_value()
    }

    fn value(&mut self) -> Read<Node> {
        // A value may begin on a later line than its key.
        self.skip(|letter| letter == '\n');
        let at = self.place();
        let value = match self.peek() {
            Some('{') => self.map()?,
            Some('[') => self.list()?,
            Some('(') => Value::Text(self.block()?),
            Some(quote @ ('"' | '\'')) => Value::Text(self.quoted(quote)?),
            // A text that begins with `$2` is a bcrypt hash, not a variable.
            Some('$') if !self.rest().starts_with("$2") => return self.variable(),
            Some(letter) if !is_separator(letter) => scalar(self.bare()),
            Some(letter) => return self.fail(format!("expected a value, got {letter:?}")),
            None => return self.fail("expected a value, got the end of the file"),
        };
        Ok(Node { at, value })
    }

    /// Skips an opening bracket, and calls `read` one level deeper.
    fn nested<T>(&mut self, read: impl FnOnce(&mut Self) -> Read<T>) -> Read<T> {
        if self.depth >= DEPTH_MAX {
            return self.fail("too many nested maps and arrays");
        }
        self.next();
        self.depth += 1;
        let result = read(self);
        self.depth -= 1;
        result
    }

    fn map(&mut self) -> Read<Value> {
        self.nested(|parser| {
            parser.open_maps.push(Vec::new());
            parser.entries(Some('}'))?;
            Ok(Value::Map(parser.open_maps.pop().unwrap_or_default()))
        })
    }

    fn list(&mut self) -> Read<Value> {
        self.nested(|parser| {
            let mut nodes = Vec::new();
            loop {
                parser.skip(|letter| matches!(letter, '\n' | ','));
                match parser.peek() {
                    None => return parser.fail("an array is not closed"),
                    Some(']') => {
                        parser.next();
                        return Ok(Value::List(nodes));
                    }
                    Some(_) => nodes.push(parser.value()?),
                }
            }
        })
    }

    fn quoted(&mut self, quote: char) -> Read<String> {
        let start = self.place();
        self.next();
        let mut out = String::new();
        loop {
            match self.next() {
                Some(letter) if letter == quote => return Ok(out),
                Some('\\') if quote == '"' => out.push(self.escaped()?),
                Some(letter) => out.push(letter),
                None => return Err(Problem { at: start, text: "a string is not closed".to_owned() }),
            }
        }
    }

    /// Parses an escape, after its backslash.
    fn escaped(&mut self) -> Read<char> {
        match self.next() {
            Some('n') => Ok('\n'),
            Some('t') => Ok('\t'),
            Some('r') => Ok('\r'),
            Some(letter @ ('"' | '\\')) => Ok(letter),
            Some('x') => {
                let digits = self.rest().get(..2);
                match digits.and_then(|digits| u8::from_str_radix(digits, 16).ok()) {
                    Some(code) => {
                        self.at += 2;
                        Ok(char::from(code))
                    }
                    None => self.fail("expected two hexadecimal digits after '\\x'"),
                }
            }
            other => self.fail(format!("invalid escape character {other:?}")),
        }
    }

    /// Parses a block in parentheses. The closing parenthesis must be the first character of its line.
    fn block(&mut self) -> Read<String> {
        let place = self.place();
        self.next();
        let start = self.at;
        loop {
            let is_line_start = self.text[self.line_start..self.at].chars().all(is_blank);
            match self.peek() {
                Some(')') if is_line_start => {
                    let content = &self.text[start..self.line_start.max(start)];
                    self.next();
                    return Ok(content.to_owned());
                }
                Some(_) => self.next(),
                None => return Err(Problem { at: place, text: "a block is not closed".to_owned() }),
            };
        }
    }

    /// Reads a string without quotes.
    fn bare(&mut self) -> &'p str {
        let start = self.at;
        self.skip_while(|letter| !is_blank(letter) && !matches!(letter, '\n' | ',' | ';' | ']' | '}'));
        &self.text[start..self.at]
    }

    /// Resolves `$name`: by an earlier entry, in the innermost map first, or else by an environment variable.
    fn variable(&mut self) -> Read<Node> {
        let at = self.place();
        self.next();
        let name = self.bare();
        let entry = self
            .open_maps
            .iter_mut()
            .rev()
            .find_map(|entries| entries.iter_mut().find(|entry| entry.key == name));
        if let Some(entry) = entry {
            entry.used = true;
            return Ok(Node { at, value: entry.node.value.clone() });
        }

        let Some(text) = self.environment.variable(name) else {
            let text = format!("variable reference for '{name}' can not be found");
            return Err(Problem { at, text });
        };

        // The text of an environment variable is parsed like a value in a file, so it can be a number or a map.
        let file = PathBuf::from(format!("${name}"));
        let mut open_maps = Vec::new();
        // These arguments keep the text from reading other environment variables or including files.
        let mut parser = Parser::new(&file, &text, &EmptyEnvironment, INCLUDES_MAX, &mut open_maps);
        let node = parser.value()?;
        parser.expect_end_of_value()?;
        Ok(Node { at, value: node.value })
    }
}

/// The environment while the value of a variable is parsed: it has no files and no variables.
struct EmptyEnvironment;

impl Environment for EmptyEnvironment {
    fn file(&self, _: &Path) -> Result<String, String> {
        Err("a variable cannot include files".to_owned())
    }

    fn variable(&self, _: &str) -> Option<String> {
        None
    }
}

const fn is_blank(letter: char) -> bool {
    matches!(letter, ' ' | '\t' | '\r')
}

const fn is_separator(letter: char) -> bool {
    matches!(letter, '{' | '}' | '[' | ']' | ',' | ';' | ':' | '=' | '\n')
}

/// Converts a string without quotes to a value.
fn scalar(word: &str) -> Value {
    match word.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" => return Value::Bool(true),
        "false" | "no" | "off" => return Value::Bool(false),
        _ => {}
    }
    let is_number_like =
        word.strip_prefix('-').unwrap_or(word).starts_with(|letter: char| letter.is_ascii_digit());
    if is_number_like && let Some(number) = sized(word) {
        return Value::Integer(number);
    }
    match word.parse() {
        Ok(number) if is_number_like && word.contains('.') => Value::Float(number),
        _ => Value::Text(word.to_owned()),
    }
}
