//! Where a command prints its results: as text for people, or with `--json` for programs.

use std::borrow::Cow;
use std::fmt::Display;
use std::io::{self, BufWriter, IsTerminal, Stdout, Write};

use serde::Serialize;

use crate::failure::{Failure, Result};
use crate::terminal::{self, escape, escape_json, escape_multiline};

/// The output streams of a command and their settings.
pub struct Output {
    out: BufWriter<Stdout>,
    /// Whether control characters are escaped, as they must be for a terminal.
    escapes: bool,
    /// Whether all output is flushed immediately.
    flushes: bool,
    /// Whether colours are wanted.
    pub colours: bool,
    /// Whether progress is shown.
    pub progress: bool,
    /// Whether results are JSON.
    pub json: bool,
}

impl Output {
    /// An output that always escapes control characters, and flushes each result.
    pub fn new(json: bool) -> Self {
        let mut out = Self::for_shell(json);
        (out.escapes, out.flushes) = (true, true);
        out
    }

    /// A buffered output that passes data to pipes and files unchanged, as zkCli does.
    pub fn for_shell(json: bool) -> Self {
        let terminal = io::stdout().is_terminal();
        let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        let dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
        Self {
            out: BufWriter::new(io::stdout()),
            escapes: terminal,
            flushes: false,
            colours: terminal && !no_color && !dumb,
            progress: io::stderr().is_terminal(),
            json,
        }
    }

    /// Whether results are JSON.
    pub const fn is_json(&self) -> bool {
        self.json
    }

    /// With `--json`, turns a failure into an object with the message and the exit code.
    pub fn format_failure(&self, failure: Failure) -> Failure {
        if !self.json || failure.is_json || failure.text.is_empty() {
            return failure;
        }
        let object = serde_json::json!({ "error": failure.text, "exit": failure.exit.code() });
        Failure {
            is_json: true,
            ..Failure::new(failure.exit, escape_json(&object.to_string()))
        }
    }

    /// Writes one result as a line of text or of JSON.
    pub fn result(&mut self, text: impl Display, json: &impl Serialize) -> Result<()> {
        if self.json {
            self.json(json)
        } else {
            self.line(text)
        }
    }

    /// Writes a list as a table or as a JSON array.
    pub fn table<const N: usize>(
        &mut self,
        headers: [&str; N],
        rows: impl Iterator<Item = [String; N]>,
        json: &impl Serialize,
    ) -> Result<()> {
        if self.json {
            return self.json(json);
        }
        self.text(&terminal::table(headers, rows, 0..0))
    }

    /// Writes a line. On a terminal, control characters are escaped.
    pub fn line(&mut self, text: impl Display) -> Result<()> {
        if self.escapes {
            return self.escaped_line(escape_multiline(&text.to_string()));
        }
        self.escaped_line(text)
    }

    /// Writes a line whose untrusted parts have already been escaped, by [`Output::paint`] or
    /// [`Output::escape_name`].
    pub fn escaped_line(&mut self, text: impl Display) -> Result<()> {
        self.bytes(format!("{text}\n").as_bytes())
    }

    /// Writes text without a line break.
    pub fn text(&mut self, text: &str) -> Result<()> {
        if self.escapes {
            return self.bytes(escape_multiline(text).as_bytes());
        }
        self.bytes(text.as_bytes())
    }

    /// Escapes an untrusted name if the output is a terminal, so that it can't break the line.
    pub fn escape_name<'t>(&self, text: &'t str) -> Cow<'t, str> {
        if self.escapes {
            escape(text)
        } else {
            Cow::Borrowed(text)
        }
    }

    /// Writes raw bytes.
    pub fn bytes(&mut self, bytes: &[u8]) -> Result<()> {
        let written = self.out.write_all(bytes);
        written.map_err(|error| terminal::output_failure(&error))?;
        if self.flushes { self.flush() } else { Ok(()) }
    }

    /// Writes a line of JSON.
    pub fn json(&mut self, value: &impl Serialize) -> Result<()> {
        let text = serde_json::to_string(value);
        let text = text.map_err(|error| Failure::failed(error.to_string()))?;
        if self.escapes {
            return self.escaped_line(escape_json(&text));
        }
        self.escaped_line(text)
    }

    /// Flushes stdout and writes a line to stderr.
    pub fn note(&mut self, text: impl Display) {
        // If this fails, there's no way to report it.
        let _ = self.out.flush();
        terminal::print_stderr(text);
    }

    /// Flushes stdout.
    pub fn flush(&mut self) -> Result<()> {
        self.out
            .flush()
            .map_err(|error| terminal::output_failure(&error))
    }

    /// Writes a node's data and a line break. For a terminal, control characters are escaped; other
    /// outputs get the raw bytes.
    pub fn data(&mut self, data: &[u8]) -> Result<()> {
        if self.escapes {
            return self.line(String::from_utf8_lossy(data));
        }
        self.bytes(data)?;
        self.bytes(b"\n")
    }

    /// A name in a colour, if colours are enabled.
    pub fn paint(&self, colour: Colour, text: &str) -> String {
        let text = self.escape_name(text);
        if !self.colours || text.is_empty() {
            return text.into_owned();
        }
        format!("\x1b[{}m{text}\x1b[0m", colour as u8)
    }
}

/// ANSI colour codes.
#[derive(Clone, Copy)]
pub enum Colour {
    /// Ephemeral nodes.
    Yellow = 33,
    /// Nodes with children.
    Blue = 34,
    /// Less important parts.
    Grey = 90,
}
