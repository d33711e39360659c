//! `roo counter`: reads, adds to or sets a shared counter that is stored in a node.

use clap::{Args, ValueEnum};
use roo_client::recipes::{Counter, Encoding};
use roo_client::{Client, ErrorKind};
use roo_command::connect::ConnectArguments;
use roo_command::failure::{Failure, Result};
use roo_command::output::Output;
use serde_json::json;

use crate::signals::Signals;

#[derive(Args, Debug)]
pub struct CounterArguments {
    /// Node of the counter
    path: String,
    /// +N to add, -N to subtract, =N to set; without it, only read
    #[arg(value_parser = parse, allow_hyphen_values = true)]
    change: Option<Change>,
    /// How the value is stored: `long` as Curator's DistributedAtomicLong, `int` as its SharedCount,
    /// `decimal` as kazoo's Counter [default: long, if the node cannot be anything else]
    #[arg(long, value_enum)]
    encoding: Option<EncodingName>,
    /// Name of this writer, for --change; only one process may use it at a time
    #[arg(long, value_name = "NAME", requires = "change_name")]
    writer: Option<String>,
    /// Name of the change. If it was this writer's last change, it is not repeated; its result is
    /// printed again
    #[arg(
        long = "change",
        id = "change_name",
        value_name = "NAME",
        requires = "writer"
    )]
    change_name: Option<String>,
    /// Print a JSON object
    #[arg(long)]
    pub(super) json: bool,
    #[command(flatten)]
    connect: ConnectArguments,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    Add(i64),
    Set(i64),
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum EncodingName {
    Long,
    Int,
    Decimal,
}

fn parse(text: &str) -> Result<Change, String> {
    let invalid =
        || format!("{text:?} is not a valid change; write +N, -N or =N with a 64-bit number");
    let starts_with_digit = |digits: &str| digits.starts_with(|c: char| c.is_ascii_digit());
    match text.strip_prefix('=') {
        Some(number) => number.parse().map(Change::Set).map_err(|_| invalid()),
        None => match text.strip_prefix(['+', '-']) {
            Some(digits) if starts_with_digit(digits) => {
                text.parse().map(Change::Add).map_err(|_| invalid())
            }
            _ => Err(invalid()),
        },
    }
}

pub(super) async fn run(
    arguments: CounterArguments,
    global_options: &ConnectArguments,
) -> Result<()> {
    let connect = arguments.connect.clone().merge(global_options);
    let work = async |client: &Client, signals: &mut Signals| {
        super::wait_interruptibly("counter", None, signals, apply_change(client, &arguments)).await
    };
    let value = super::in_session(&connect, work).await?;
    let object = json!({ "path": arguments.path, "value": value });
    Output::new(arguments.json).result(value, &object)
}

/// Makes the requested change, if any, and returns the counter's value afterwards.
async fn apply_change(client: &Client, arguments: &CounterArguments) -> Result<i64> {
    let path = &arguments.path;
    let encoding = match arguments.encoding {
        Some(EncodingName::Long) => Encoding::Long,
        Some(EncodingName::Int) => Encoding::Int,
        Some(EncodingName::Decimal) => Encoding::Decimal,
        None => require_long(client, path).await?,
    };
    let idempotency_key = arguments
        .writer
        .as_ref()
        .zip(arguments.change_name.as_ref());
    let Some((writer, name)) = idempotency_key else {
        let counter = Counter::with_encoding(client, path, encoding);
        return Ok(match arguments.change {
            None => counter.get_latest().await?,
            Some(Change::Add(amount)) => counter.add(amount).await?,
            Some(Change::Set(value)) => {
                counter.set(value).await?;
                value
            }
        });
    };
    let Some(Change::Add(amount)) = arguments.change else {
        return Err(Failure::usage(
            "counter: --change can only be used with +N and -N",
        ));
    };
    let counter = Counter::with_writer(client, path, encoding, writer);
    Ok(counter.add_once(name, amount).await?)
}

/// Returns the default encoding, unless the node may have another one.
async fn require_long(client: &Client, path: &str) -> Result<Encoding> {
    // A new session's server has everything that was written before the command began.
    let data = match client.get(path).await {
        Err(error) if *error.kind() == ErrorKind::NoNode => return Ok(Encoding::Long),
        node => node?.data,
    };
    let Some(problem) = why_not_long(&data) else {
        return Ok(Encoding::Long);
    };
    let path = path.escape_debug();
    Err(Failure::failed(format!("counter {path}: {problem}")))
}

/// Why `data` may be something else than a `long`, and what to do. Eight bytes of text are a valid
/// `long`, but an unlikely one, above 6 * 10^17.
fn why_not_long(data: &[u8]) -> Option<String> {
    let is_text = |text: &&str| {
        text.chars()
            .all(|c| !c.is_control() || c.is_ascii_whitespace())
    };
    let advice = match (data.len(), str::from_utf8(data).ok().filter(is_text)) {
        (0, _) | (8, None) => return None,
        (_, Some(text)) if text.parse::<i64>().is_ok() => {
            format!("it holds the text {text:?}; use --encoding decimal")
        }
        (8, Some(text)) => {
            format!("it holds the text {text:?}; if that is a number, use --encoding long")
        }
        (4, None) => "it has 4 bytes; if it is a SharedCount, use --encoding int".to_owned(),
        (bytes, _) => format!("it has {bytes} bytes; use another node"),
    };
    Some(format!("not a counter of 8 bytes: {advice}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_are_read() {
        assert_eq!(parse("+5"), Ok(Change::Add(5)));
        assert_eq!(parse("-5"), Ok(Change::Add(-5)));
        assert_eq!(parse("=-5"), Ok(Change::Set(-5)));
        assert_eq!(parse("-9223372036854775808"), Ok(Change::Add(i64::MIN)));
        for wrong in [
            "",
            "5",
            "+",
            "+-5",
            "++5",
            "=",
            "=x",
            "+1.5",
            "+9223372036854775808",
        ] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
