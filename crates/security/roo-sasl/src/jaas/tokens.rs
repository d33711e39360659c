//! The lexer for JAAS files. It has the same quirks as Java's: a single slash begins a comment, and
//! words can't begin with a digit, a dot or a hyphen.

use std::fmt;
use std::iter::Peekable;
use std::str::Chars;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Token {
    /// A word, or a text in double quotes.
    Text(String),
    Number,
    Symbol(char),
    End,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // Never print the text, because it may be a password.
            Self::Text(_) => f.write_str("a word"),
            Self::Number => f.write_str("a number (write it in quotes)"),
            Self::Symbol('#') => f.write_str("'#' (comments begin with //)"),
            Self::Symbol('\'') => f.write_str("a single quote (use double quotes)"),
            Self::Symbol(symbol) => write!(f, "{symbol:?}"),
            Self::End => f.write_str("the end of the file"),
        }
    }
}

pub(super) struct Tokens<'t> {
    chars: Peekable<Chars<'t>>,
    line: usize,
    single_slash_line: Option<usize>,
}

impl<'t> Tokens<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        Self {
            chars: text.chars().peekable(),
            line: 1,
            single_slash_line: None,
        }
    }

    /// The number of the current line.
    pub(super) fn line(&self) -> usize {
        self.line
    }

    /// The last line with a comment that begins with a single slash.
    pub(super) fn single_slash_line(&self) -> Option<usize> {
        self.single_slash_line
    }

    pub(super) fn next(&mut self) -> Token {
        loop {
            let Some(c) = self.chars.next() else {
                return Token::End;
            };
            match c {
                '\n' => self.line += 1,
                '\0'..=' ' => {}
                '/' => self.skip_comment(),
                '"' => return Token::Text(self.quoted()),
                '0'..='9' | '.' | '-' => {
                    while self
                        .chars
                        .next_if(|c| matches!(c, '0'..='9' | '.'))
                        .is_some()
                    {}
                    return Token::Number;
                }
                _ if is_word_char(c) => {
                    let mut word = String::from(c);
                    while let Some(c) = self.chars.next_if(|c| is_word_char(*c)) {
                        word.push(c);
                    }
                    return Token::Text(word);
                }
                _ => return Token::Symbol(c),
            }
        }
    }

    /// Skips a comment after its first slash.
    fn skip_comment(&mut self) {
        if self.chars.next_if_eq(&'*').is_some() {
            let mut last = ' ';
            for c in self.chars.by_ref() {
                self.line += usize::from(c == '\n');
                if (last, c) == ('*', '/') {
                    return;
                }
                last = c;
            }
            return;
        }
        if self.chars.peek() != Some(&'/') {
            self.single_slash_line = Some(self.line);
        }
        while self.chars.next_if(|c| !matches!(c, '\n' | '\r')).is_some() {}
    }

    /// Reads a string after its opening quote, up to the closing quote or the end of the line.
    fn quoted(&mut self) -> String {
        let mut text = String::new();
        while let Some(c) = self.chars.next_if(|c| !matches!(c, '\n' | '\r')) {
            match c {
                '"' => break,
                '\\' => match self.chars.next() {
                    Some('a') => text.push('\u{7}'),
                    Some('b') => text.push('\u{8}'),
                    Some('f') => text.push('\u{c}'),
                    Some('n') => text.push('\n'),
                    Some('r') => text.push('\r'),
                    Some('t') => text.push('\t'),
                    Some('v') => text.push('\u{b}'),
                    Some(first @ '0'..='7') => text.push(self.octal(first)),
                    Some(c) => text.push(c),
                    None => {}
                },
                c => text.push(c),
            }
        }
        text
    }

    /// Reads a character written as up to three octal digits.
    fn octal(&mut self, first: char) -> char {
        let mut code = first.to_digit(8).unwrap_or(0);
        let max_extra_digits = if first <= '3' { 2 } else { 1 };
        for _ in 0..max_extra_digits {
            let Some(digit) = self.chars.next_if(|c| c.is_digit(8)) else {
                break;
            };
            code = code * 8 + digit.to_digit(8).unwrap_or(0);
        }
        char::from_u32(code).unwrap_or_default()
    }
}

fn is_word_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '$' | '_' | '*') || c >= '\u{a0}'
}
