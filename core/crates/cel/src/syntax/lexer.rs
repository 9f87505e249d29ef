//! Splits the source of an expression into tokens, as the language definition of CEL does.

use crate::syntax::{ExprError, Literal};
use std::ops::Range;

/// Those with two characters come first.
const SYMBOLS: [&str; 24] = [
    "==", "!=", "<=", ">=", "&&", "||", "<", ">", "!", "+", "-", "*", "/", "%", "?", ":", ".", ",", "(", ")",
    "[", "]", "{", "}",
];

#[derive(Clone, PartialEq, Debug)]
pub(crate) enum Token<'s> {
    Name(&'s str),
    /// The name of a field between backticks.
    QuotedName(&'s str),
    /// Without a sign. The smallest integer fits only together with its `-`.
    Integer(u64),
    Literal(Literal),
    Symbol(&'static str),
    End,
}

pub(crate) type Spanned<'s> = (Token<'s>, Range<usize>);

/// All tokens. The last one is [`Token::End`].
pub(crate) fn tokens(source: &str) -> Result<Vec<Spanned<'_>>, ExprError> {
    let mut lexer = Lexer { source, at: 0 };
    let mut tokens = Vec::new();
    loop {
        lexer.skip_space();
        let start = lexer.at;
        if lexer.rest().is_empty() {
            tokens.push((Token::End, start.saturating_sub(1)..start));
            return Ok(tokens);
        }

        let token = lexer.token().map_err(|reason| lexer.error(start, &reason))?;
        tokens.push((token, start..lexer.at));
    }
}

struct Lexer<'s> {
    source: &'s str,
    at: usize,
}

impl<'s> Lexer<'s> {
    fn rest(&self) -> &'s str {
        &self.source[self.at..]
    }

    fn error(&self, start: usize, reason: &str) -> ExprError {
        let error = ExprError::syntax(start..self.at, reason);
        match &self.source[start..self.at] {
            "=" => error.with_help("write `==` to compare"),
            "&" | "|" => error.with_help("write `&&` or `||` to combine conditions"),
            _ => error,
        }
    }

    fn eat(&mut self, prefix: &str) -> bool {
        let is_there = self.rest().starts_with(prefix);
        if is_there {
            self.at += prefix.len();
        }
        is_there
    }

    fn next_char(&mut self) -> Option<char> {
        let next = self.rest().chars().next()?;
        self.at += next.len_utf8();
        Some(next)
    }

    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'s str {
        let rest = self.rest();
        let len = rest.find(|c| !accepts(c)).unwrap_or(rest.len());
        self.at += len;
        &rest[..len]
    }

    fn skip_space(&mut self) {
        self.take_while(|c| c.is_ascii_whitespace());
        while self.eat("//") {
            self.take_while(|c| c != '\n');
            self.take_while(|c| c.is_ascii_whitespace());
        }
    }

    fn token(&mut self) -> Result<Token<'s>, String> {
        let rest = self.rest();
        if rest.strip_prefix('.').unwrap_or(rest).starts_with(|c: char| c.is_ascii_digit()) {
            return self.number();
        }
        if let Some(symbol) = SYMBOLS.into_iter().find(|symbol| self.eat(symbol)) {
            return Ok(Token::Symbol(symbol));
        }
        if self.eat("`") {
            let name = self.take_while(|c| c != '`');
            return if self.eat("`") {
                Ok(Token::QuotedName(name))
            } else {
                Err("a backtick is not closed".into())
            };
        }

        let word = self.take_while(|c| c.is_ascii_alphanumeric() || c == '_');
        let prefix = word.to_ascii_lowercase();
        if self.rest().starts_with(['"', '\'']) && matches!(prefix.as_str(), "" | "r" | "b" | "br" | "rb") {
            return self.quoted(&prefix).map(Token::Literal);
        }

        match word {
            "" => Err(format!("`{}` is no operator", self.next_char().unwrap_or_default())),
            "true" | "false" => Ok(Token::Literal(Literal::Bool(word == "true"))),
            "null" => Ok(Token::Literal(Literal::Null)),
            "in" => Ok(Token::Symbol("in")),
            _ => Ok(Token::Name(word)),
        }
    }

    fn number(&mut self) -> Result<Token<'s>, String> {
        if self.eat("0x") || self.eat("0X") {
            let digits = self.take_while(|c| c.is_ascii_hexdigit());
            return self.integer(digits, 16);
        }

        let start = self.at;
        let whole = self.take_while(|c| c.is_ascii_digit());
        let has_fraction = self.digits_after(&["."]);
        let has_exponent = self.digits_after(&["e", "E", "e+", "E+", "e-", "E-"]);
        if !has_fraction && !has_exponent {
            return self.integer(whole, 10);
        }

        let double = self.source[start..self.at].parse::<f64>().ok().filter(|double| double.is_finite());
        double
            .map(|double| Token::Literal(Literal::Double(double)))
            .ok_or_else(|| "the number is too large".into())
    }

    /// Consumes one of the prefixes and the digits after it, if there are any.
    fn digits_after(&mut self, prefixes: &[&str]) -> bool {
        let rest = self.rest();
        let has_digits = |prefix: &&&str| {
            rest.strip_prefix(**prefix).is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
        };
        let Some(prefix) = prefixes.iter().find(has_digits) else { return false };

        self.at += prefix.len();
        self.take_while(|c| c.is_ascii_digit());
        true
    }

    fn integer(&mut self, digits: &str, radix: u32) -> Result<Token<'s>, String> {
        let value = u64::from_str_radix(digits, radix).map_err(|_| "the number does not fit into 64 bits")?;
        let is_unsigned = self.eat("u") || self.eat("U");
        Ok(if is_unsigned { Token::Literal(Literal::UInt(value)) } else { Token::Integer(value) })
    }

    /// Reads a string or bytes. `prefix` has `b` for bytes, and `r` if a backslash stands for itself.
    fn quoted(&mut self, prefix: &str) -> Result<Literal, String> {
        const NOT_CLOSED: &str = "a string is not closed";
        let is_bytes = prefix.contains('b');
        let is_raw = prefix.contains('r');
        let quote =
            ["'''", "\"\"\"", "'", "\""].into_iter().find(|quote| self.eat(quote)).ok_or(NOT_CLOSED)?;

        let mut bytes = Vec::new();
        while !self.eat(quote) {
            match self.next_char().ok_or(NOT_CLOSED)? {
                '\n' | '\r' if quote.len() == 1 => return Err(NOT_CLOSED.into()),
                '\\' if !is_raw => self.escape(is_bytes, &mut bytes)?,
                other => push_char(other, &mut bytes),
            }
        }

        if is_bytes {
            return Ok(Literal::Bytes(bytes));
        }
        Ok(Literal::String(String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Reads what follows a backslash.
    fn escape(&mut self, is_bytes: bool, out: &mut Vec<u8>) -> Result<(), String> {
        let invalid =
            || "a string has an invalid escape; in `r'\\d'`, a backslash stands for itself".to_owned();
        let is_octal = self.rest().starts_with(['0', '1', '2', '3']);
        let letter = if is_octal { '0' } else { self.next_char().ok_or_else(invalid)? };

        let code = match letter {
            '\\' | '?' | '"' | '\'' | '`' => Some(u32::from(letter)),
            'a' => Some(7),
            'b' => Some(8),
            't' => Some(9),
            'n' => Some(10),
            'v' => Some(11),
            'f' => Some(12),
            'r' => Some(13),
            '0' => self.code(3, 8),
            'x' | 'X' => self.code(2, 16),
            'u' if !is_bytes => self.code(4, 16),
            'U' if !is_bytes => self.code(8, 16),
            _ => None,
        };
        let code = code.ok_or_else(invalid)?;

        if is_bytes {
            out.push(u8::try_from(code).map_err(|_| invalid())?);
        } else {
            push_char(char::from_u32(code).ok_or_else(invalid)?, out);
        }
        Ok(())
    }

    /// Reads a number with exactly so many digits.
    fn code(&mut self, digits: usize, radix: u32) -> Option<u32> {
        let text = self.rest().get(..digits).filter(|text| text.chars().all(|c| c.is_digit(radix)))?;
        self.at += digits;
        u32::from_str_radix(text, radix).ok()
    }
}

fn push_char(character: char, out: &mut Vec<u8>) {
    out.extend(character.encode_utf8(&mut [0; 4]).as_bytes());
}
