//! Responses as JSON, laid out like those of Apache's AdminServer. Java: `JsonOutputter`.

use std::io::{self, Write};

use roo_base::java_text::double;
use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};

use super::response::{CommandResult, Failure, Pairs, object};

/// A command's response, whatever its type.
pub trait Response {
    /// Serialises the response's fields, followed by the command's name and a null error.
    fn to_json(&self, command: &str) -> String;
}

impl<T: Serialize> Response for T {
    fn to_json(&self, command: &str) -> String {
        text(&object! { #[serde(flatten)] response: self, command: command, error: () })
    }
}

/// The response's fields, the command's name and the error, if there is one.
#[must_use]
pub fn render(command: &str, result: &CommandResult<'_>) -> String {
    match result {
        Ok(response) => response.to_json(command),
        Err(failure) => {
            let mut fields = vec![
                ("command", command.to_owned()),
                ("error", failure.to_string()),
            ];
            if matches!(failure, Failure::Failed(_)) {
                fields.reverse();
            }
            text(&Pairs(fields))
        }
    }
}

/// A value in the layout of the AdminServer's JSON.
#[must_use]
pub fn text(value: &impl Serialize) -> String {
    let mut out = Vec::new();
    let mut serializer = Serializer::with_formatter(&mut out, Layout::default());
    // Writing to memory can't fail, and all keys are strings.
    if value.serialize(&mut serializer).is_err() {
        out.clear();
    }
    String::from_utf8(out).unwrap_or_default()
}

/// Formats JSON with the same whitespace as Jackson's `DefaultPrettyPrinter` in Java.
#[derive(Default)]
struct Layout {
    depth: usize,
    /// Whether the current object or array has any entries so far.
    has_value: bool,
}

impl Layout {
    fn write_newline<W: ?Sized + Write>(&self, writer: &mut W) -> io::Result<()> {
        writer.write_all(b"\n")?;
        (0..self.depth).try_for_each(|_| writer.write_all(b"  "))
    }
}

impl Formatter for Layout {
    fn write_f64<W: ?Sized + Write>(&mut self, writer: &mut W, value: f64) -> io::Result<()> {
        writer.write_all(double(value).as_bytes())
    }

    fn begin_array<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.has_value = false;
        writer.write_all(b"[")
    }

    fn end_array<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.has_value = true;
        writer.write_all(b" ]")
    }

    fn begin_array_value<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        first: bool,
    ) -> io::Result<()> {
        writer.write_all(if first { b" " } else { b", " })
    }

    fn end_array_value<W: ?Sized + Write>(&mut self, _: &mut W) -> io::Result<()> {
        self.has_value = true;
        Ok(())
    }

    fn begin_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.depth += 1;
        self.has_value = false;
        writer.write_all(b"{")
    }

    fn end_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.depth = self.depth.saturating_sub(1);
        if self.has_value {
            self.write_newline(writer)?;
            return writer.write_all(b"}");
        }
        self.has_value = true;
        writer.write_all(b" }")
    }

    fn begin_object_key<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        first: bool,
    ) -> io::Result<()> {
        if !first {
            writer.write_all(b",")?;
        }
        self.write_newline(writer)
    }

    fn begin_object_value<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        writer.write_all(b" : ")
    }

    fn end_object_value<W: ?Sized + Write>(&mut self, _: &mut W) -> io::Result<()> {
        self.has_value = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::response::{Value, json};

    #[test]
    fn objects_and_lists_are_laid_out_like_apaches() {
        let voter = |port| {
            object! {
                server_addresses: [format!("a:{port}"), format!("b:{port}")],
                election_addresses: Vec::<String>::new(),
                client_address: "",
                learner_type: "participant",
            }
        };
        let voters = Pairs(vec![(1, voter(2888)), (2, voter(2889))]);
        let result = json(object! { current_config: voters });
        let expected = r#"{
  "current_config" : {
    "1" : {
      "server_addresses" : [ "a:2888", "b:2888" ],
      "election_addresses" : [ ],
      "client_address" : "",
      "learner_type" : "participant"
    },
    "2" : {
      "server_addresses" : [ "a:2889", "b:2889" ],
      "election_addresses" : [ ],
      "client_address" : "",
      "learner_type" : "participant"
    }
  },
  "command" : "voting_view",
  "error" : null
}"#;
        assert_eq!(render("voting_view", &result), expected);
    }

    #[test]
    fn numbers_are_written_like_javas() {
        let metrics = [
            ("a", Value::from(0.0)),
            ("b", 1e-4.into()),
            ("c", (-1_i64).into()),
            ("d", u64::MAX.into()),
        ];
        let metrics = metrics.map(|(name, value)| (name.to_owned(), value));
        assert_eq!(
            text(&Pairs(metrics.into())),
            "{\n  \"a\" : 0.0,\n  \"b\" : 1.0E-4,\n  \"c\" : -1,\n  \"d\" : 18446744073709551615\n}"
        );
    }

    #[test]
    fn a_server_without_a_leader_names_the_command_first() {
        let text = render("ruok", &Err(Failure::NotServing));
        assert!(
            text.starts_with("{\n  \"command\" : \"ruok\",\n  \"error\" : \"This"),
            "{text}"
        );
    }
}
