//! Parses the part of bash's syntax that files such as `java.env` use.

/// How deeply commands and expansions may be nested.
const DEPTH_MAX: usize = 32;

/// A line number, and a description of the unsupported syntax in that line.
pub(super) type SyntaxError = (usize, String);

/// A piece of a word. Quoted pieces aren't split into several words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Text {
        text: String,
        is_quoted: bool,
    },
    Variable {
        name: String,
        modifier: Modifier,
        is_quoted: bool,
    },
    /// The output of a command, or arithmetic, with its source text.
    Output(String),
}

/// What follows the name in `${NAME...}`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Modifier {
    None,
    /// `${NAME-word}`, `${NAME=word}` or `${NAME+word}`. With a colon before the operator, an empty
    /// value counts as unset.
    Choice {
        operator: char,
        has_colon: bool,
        word: Word,
    },
    /// Any other operator, with its source text.
    Other(String),
}

pub(super) type Word = Vec<Part>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Command {
    Simple {
        line: usize,
        words: Vec<Word>,
    },
    /// A command with a redirection, which only runs if the file can be opened.
    Redirected(Box<Self>),
    List(Vec<Self>),
    /// The condition, and the commands for success and failure. Also stands for `&&`, `||` and `!`.
    If(Box<[Self; 3]>),
    /// Does nothing, and succeeds (`true`) or fails.
    Status(bool),
    /// The variable and the body of a `for` loop.
    For(String, Box<Self>),
    /// Commands in a process of their own, which can't change variables.
    Subshell(Box<Self>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    Word(Word),
    Operator(&'static str),
    End,
}

/// Longer operators come before their prefixes.
const OPERATORS: [&str; 15] = [
    "&&", "||", "<<", "&>>", "&>", ">>", ">&", "<&", ">", "<", ";", "&", "|", "(", ")",
];
const LIST_ENDS: [&str; 7] = ["then", "elif", "else", "fi", "do", "done", "}"];

/// Parses a file.
pub(super) fn parse(text: &str) -> Result<Command, SyntaxError> {
    let mut parser = Parser {
        rest: text,
        line: 1,
        depth: 0,
        token: Token::End,
        token_line: 1,
    };
    if text.contains('\0') {
        return parser.fail("text that isn't in ASCII or UTF-8");
    }
    parser.advance()?;
    let list = parser.list()?;
    match parser.token {
        Token::End => Ok(list),
        _ => parser.fail("this syntax"),
    }
}

/// The text of a word; `None` if it has quotes or expansions.
pub(super) fn literal(word: &[Part]) -> Option<&str> {
    match word {
        [Part::Text { text, is_quoted }] if !is_quoted => Some(text),
        _ => None,
    }
}

struct Parser<'t> {
    rest: &'t str,
    line: usize,
    depth: usize,
    token: Token,
    token_line: usize,
}

impl Parser<'_> {
    fn fail<T>(&self, what: &str) -> Result<T, SyntaxError> {
        Err((self.token_line, what.to_owned()))
    }

    fn nested<T>(
        &mut self,
        parse: impl FnOnce(&mut Self) -> Result<T, SyntaxError>,
    ) -> Result<T, SyntaxError> {
        if self.depth == DEPTH_MAX {
            return self.fail("deeply nested syntax");
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    /// The current token, if it's an operator or a plain word.
    fn current(&self) -> &str {
        match &self.token {
            Token::Word(word) => literal(word).unwrap_or_default(),
            Token::Operator(operator) => operator,
            Token::End => "",
        }
    }

    /// Moves to the next token, and returns the current one.
    fn advance(&mut self) -> Result<Token, SyntaxError> {
        while self.skip(" ") || self.skip("\t") || self.skip("\\\n") {}
        if self.rest.starts_with('#') {
            self.rest = self.rest.trim_start_matches(|c| c != '\n');
        }
        self.token_line = self.line;
        let after_fd_number = self.rest.trim_start_matches(|c: char| c.is_ascii_digit());
        if after_fd_number.starts_with(['<', '>']) {
            self.rest = after_fd_number;
        }
        let next = if self.rest.is_empty() {
            Token::End
        } else if self.skip("\n") {
            Token::Operator(";")
        } else if let Some(operator) = OPERATORS.into_iter().find(|it| self.skip(it)) {
            Token::Operator(operator)
        } else {
            Token::Word(self.word(" \t\n;&|<>()", false)?)
        };
        Ok(std::mem::replace(&mut self.token, next))
    }

    fn accept(&mut self, text: &str) -> Result<bool, SyntaxError> {
        let is_match = self.current() == text;
        if is_match {
            self.advance()?;
        }
        Ok(is_match)
    }

    fn expect(&mut self, text: &str) -> Result<(), SyntaxError> {
        if self.accept(text)? {
            return Ok(());
        }
        self.fail(&format!("a command that lacks its `{text}`"))
    }

    fn list(&mut self) -> Result<Command, SyntaxError> {
        let mut commands = Vec::new();
        loop {
            while self.accept(";")? {}
            if self.token == Token::End || LIST_ENDS.contains(&self.current()) {
                return Ok(Command::List(commands));
            }
            let command = self.chain()?;
            let is_in_background = self.accept("&")?;
            commands.push(if is_in_background {
                Command::Subshell(Box::new(command))
            } else {
                command
            });
        }
    }

    /// Commands that `&&` and `||` connect.
    fn chain(&mut self) -> Result<Command, SyntaxError> {
        let mut chain = self.pipeline()?;
        for _ in 0..DEPTH_MAX {
            let is_and = self.accept("&&")?;
            if !is_and && !self.accept("||")? {
                return Ok(chain);
            }
            while self.accept(";")? {}
            let next = self.pipeline()?;
            chain = Command::If(Box::new(if is_and {
                [chain, next, Command::Status(false)]
            } else {
                [chain, Command::Status(true), next]
            }));
        }
        self.fail("a very long chain of commands")
    }

    fn pipeline(&mut self) -> Result<Command, SyntaxError> {
        let is_negated = self.accept("!")?;
        let mut command = self.nested(Self::command)?;
        if self.current() == "|" {
            let mut stages = vec![command];
            while self.accept("|")? {
                stages.push(self.nested(Self::command)?);
            }
            command = Command::Subshell(Box::new(Command::List(stages)));
        }
        if is_negated {
            let (no, yes) = (Command::Status(false), Command::Status(true));
            command = Command::If(Box::new([command, no, yes]));
        }
        Ok(command)
    }

    fn command(&mut self) -> Result<Command, SyntaxError> {
        if self.accept("if")? {
            return self.conditional();
        }
        if self.accept("{")? {
            let list = self.list()?;
            self.expect("}")?;
            return Ok(list);
        }
        if self.accept("for")? {
            let name = self.current().to_owned();
            self.simple_command()?;
            while self.accept(";")? {}
            self.expect("do")?;
            let body = self.list()?;
            self.expect("done")?;
            return Ok(Command::For(name, Box::new(body)));
        }
        match self.current() {
            "[[" => self.extended_test(),
            word @ ("case" | "while" | "until" | "function" | "select") => {
                self.fail(&format!("`{word}`"))
            }
            _ => self.simple_command(),
        }
    }

    /// The rest of an `if` or `elif`.
    fn conditional(&mut self) -> Result<Command, SyntaxError> {
        let condition = self.list()?;
        self.expect("then")?;
        let then = self.list()?;
        let otherwise = if self.accept("elif")? {
            self.nested(Self::conditional)?
        } else {
            let has_else = self.accept("else")?;
            let otherwise = has_else.then(|| self.list()).transpose()?;
            self.expect("fi")?;
            otherwise.unwrap_or(Command::Status(true))
        };
        Ok(Command::If(Box::new([condition, then, otherwise])))
    }

    /// `[[ ... ]]`, in which operators are arguments.
    fn extended_test(&mut self) -> Result<Command, SyntaxError> {
        let (line, mut words) = (self.token_line, Vec::new());
        loop {
            let is_last = self.current() == "]]";
            words.push(match self.advance()? {
                Token::Word(word) => word,
                Token::Operator(operator) => vec![Part::Output(operator.to_owned())],
                Token::End => return self.fail("a command that lacks its `]]`"),
            });
            if is_last {
                return Ok(Command::Simple { line, words });
            }
        }
    }

    fn simple_command(&mut self) -> Result<Command, SyntaxError> {
        let (line, mut words) = (self.token_line, Vec::new());
        let mut may_fail = false;
        loop {
            match self.token {
                Token::Word(_) => {
                    if let Token::Word(word) = self.advance()? {
                        words.push(word);
                    }
                }
                Token::Operator("<<") => return self.fail("a here-document"),
                Token::Operator("(" | ")") => return self.fail("a function, array or subshell"),
                Token::Operator(operator) if operator.contains(['<', '>']) => {
                    self.advance()?;
                    may_fail |= !matches!(
                        (operator, self.current()),
                        (_, "/dev/null") | (">&", "1" | "2")
                    );
                    if !matches!(self.advance()?, Token::Word(_)) {
                        return self.fail("this redirection");
                    }
                }
                _ if words.is_empty() => return self.fail("this syntax"),
                _ if may_fail => {
                    return Ok(Command::Redirected(Box::new(Command::Simple {
                        line,
                        words,
                    })));
                }
                _ => return Ok(Command::Simple { line, words }),
            }
        }
    }

    fn skip(&mut self, prefix: &str) -> bool {
        let Some(rest) = self.rest.strip_prefix(prefix) else {
            return false;
        };
        self.rest = rest;
        self.line += usize::from(prefix.ends_with('\n'));
        true
    }

    fn next_char(&mut self) -> Result<char, SyntaxError> {
        let mut chars = self.rest.chars();
        let Some(c) = chars.next() else {
            return self.fail("a quote or bracket that isn't closed");
        };
        self.rest = chars.as_str();
        self.line += usize::from(c == '\n');
        Ok(c)
    }

    /// Reads up to one of the characters in `ends`. `is_quoted` means inside of double quotes.
    fn word(&mut self, ends: &str, is_quoted: bool) -> Result<Word, SyntaxError> {
        let mut word = Word::new();
        while !self.rest.is_empty() && !self.rest.starts_with(|c| ends.contains(c)) {
            match self.next_char()? {
                '\\' if self.skip("\n") => {}
                '\\' if !is_quoted || self.rest.starts_with(['$', '`', '"', '\\']) => {
                    push(&mut word, &self.next_char()?.to_string(), true);
                }
                '\'' if !is_quoted => push(&mut word, &self.read_until('\'')?, true),
                '"' => {
                    push(&mut word, "", true);
                    word.extend(self.nested(|parser| parser.word("\"", true))?);
                    self.next_char()?;
                }
                '`' => word.push(Part::Output(self.bracketed('`')?)),
                '$' => match self.expansion(is_quoted)? {
                    Some(part) => word.push(part),
                    None => push(&mut word, "$", is_quoted),
                },
                c => push(&mut word, &c.to_string(), is_quoted),
            }
        }
        Ok(word)
    }

    fn read_until(&mut self, end: char) -> Result<String, SyntaxError> {
        let mut text = String::new();
        loop {
            match self.next_char()? {
                c if c == end => return Ok(text),
                c => text.push(c),
            }
        }
    }

    /// Reads up to the closing bracket or quote `end`, skipping nested pairs.
    fn bracketed(&mut self, end: char) -> Result<String, SyntaxError> {
        let mut text = String::new();
        loop {
            let inner_end = match self.next_char()? {
                c if c == end => return Ok(text),
                '\\' => {
                    text.push(self.next_char()?);
                    continue;
                }
                '\'' if end != '"' && end != '`' => {
                    text.push_str(&self.read_until('\'')?);
                    continue;
                }
                '#' if end == ')' && text.ends_with([' ', '\t', '\n']) => {
                    return self.fail("a comment inside of `$(...)`");
                }
                '$' if self.skip("(") => ')',
                '$' if self.skip("{") => '}',
                '(' if end == ')' => ')',
                '"' if end != '`' => '"',
                c => {
                    text.push(c);
                    continue;
                }
            };
            text.push_str(&self.nested(|parser| parser.bracketed(inner_end))?);
        }
    }

    /// Parses the expansion after a `$`; `None` if the `$` is a literal character.
    fn expansion(&mut self, is_quoted: bool) -> Result<Option<Part>, SyntaxError> {
        if self.skip("(") {
            let is_arithmetic = self.rest.starts_with('(');
            let text = self.bracketed(')')?;
            if is_arithmetic && ["=", "++", "--"].iter().any(|it| text.contains(it)) {
                return self.fail("arithmetic that changes a variable");
            }
            return Ok(Some(Part::Output(text)));
        }
        if !is_quoted && self.rest.starts_with(['\'', '"']) {
            return self.fail("a quote after `$`");
        }
        let has_braces = self.skip("{");
        if self
            .rest
            .starts_with(|c: char| c.is_ascii_digit() || "@*#?$!-".contains(c))
        {
            let text = if has_braces {
                self.bracketed('}')?
            } else {
                self.next_char()?.to_string()
            };
            return Ok(Some(Part::Output(text)));
        }
        let after = self.rest.trim_start_matches(is_name_char);
        let name = self.rest.strip_suffix(after).unwrap_or_default().to_owned();
        self.rest = after;
        if name.is_empty() && !has_braces {
            return Ok(None);
        }
        let modifier = if !has_braces || self.skip("}") {
            Modifier::None
        } else {
            self.nested(|parser| parser.modifier(is_quoted))?
        };
        Ok(Some(Part::Variable {
            name,
            modifier,
            is_quoted,
        }))
    }

    fn modifier(&mut self, is_quoted: bool) -> Result<Modifier, SyntaxError> {
        let has_colon = self.skip(":");
        if !self.rest.starts_with(['-', '=', '+']) {
            return Ok(Modifier::Other(self.bracketed('}')?));
        }
        let operator = self.next_char()?;
        let word = self.word("}", is_quoted)?;
        self.next_char()?;
        Ok(Modifier::Choice {
            operator,
            has_colon,
            word,
        })
    }
}

pub(super) const fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

fn push(word: &mut Word, more: &str, is_more_quoted: bool) {
    match word.last_mut() {
        Some(Part::Text { text, is_quoted }) if *is_quoted == is_more_quoted => text.push_str(more),
        _ => word.push(Part::Text {
            text: more.to_owned(),
            is_quoted: is_more_quoted,
        }),
    }
}
