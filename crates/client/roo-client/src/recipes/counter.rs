//! A recipe for a number that many processes update, each change exactly once. With each change, a
//! writer updates a node of its own (its *receipt*) in the same multi. If the reply is lost, the
//! receipt shows whether the change took effect.

use roo_proto::stat::version_after;
use tokio::sync::Mutex;

use crate::error::none_if_missing;
use crate::{Client, ErrorKind, Multi, NodeKind, Result, Version, acls};

use super::outcome::{bad_data, ensure_node, has_kind, sync_with_leader};
use super::receipts::{Outcome, Receipts};

/// The format of the number in its node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Encoding {
    /// 8 bytes, big-endian. Curator: `DistributedAtomicLong`.
    #[default]
    Long,
    /// 4 bytes, big-endian. Curator: `DistributedAtomicInteger`, `SharedCount`. kazoo: `Counter`
    /// with `support_curator`.
    Int,
    /// Decimal digits. kazoo: `Counter`.
    Decimal,
}

impl Encoding {
    fn encode(self, path: &str, value: i64) -> Result<Vec<u8>> {
        Ok(match self {
            Self::Long => value.to_be_bytes().to_vec(),
            Self::Decimal => value.to_string().into_bytes(),
            Self::Int => i32::try_from(value)
                .map_err(|_| bad_data(path, "the result does not fit into 4 bytes"))?
                .to_be_bytes()
                .to_vec(),
        })
    }

    /// Like Curator and kazoo, reads empty data as 0.
    fn decode(self, path: &str, data: &[u8]) -> Result<i64> {
        if data.is_empty() {
            return Ok(0);
        }
        let value = match self {
            Self::Long => data.try_into().ok().map(i64::from_be_bytes),
            Self::Int => data
                .try_into()
                .ok()
                .map(|data| i32::from_be_bytes(data).into()),
            Self::Decimal => std::str::from_utf8(data)
                .ok()
                .and_then(|text| text.parse().ok()),
        };
        let expected = match self {
            Self::Long => "not a counter: expected 8 bytes",
            Self::Int => "not a counter: expected 4 bytes",
            Self::Decimal => "not a counter: expected a whole number in decimal digits",
        };
        value.ok_or_else(|| bad_data(path, expected))
    }
}

/// A number that many processes can change. Curator: `DistributedAtomicLong`. kazoo: `Counter`.
///
/// # Guarantees
/// - Each change takes effect exactly once if its call succeeds, and at most once if it fails,
///   regardless of lost connections and replies.
/// - The changes of all participants, including those that use Curator or kazoo, are applied one
///   after the other. None is overwritten.
///
/// # How it works
/// Each change is one multi. It sets the number if the version hasn't changed since it was read,
/// and records the change in a node that belongs to the writer, its receipt. If a reply is lost,
/// the receipt shows whether the change took effect.
///
/// # When things go wrong
/// - *Disconnected*: calls wait for the next connection.
/// - *Session lost*: the call fails, and [`crate::Error::outcome_unknown`] says whether its change
///   may have taken effect. A counter with a named writer can find out in a new session by
///   repeating the same change with [`Counter::add_once`].
/// - *Process paused*: no effect, since nothing depends on time.
/// - *Dropped future*: the change takes effect at most once, and later calls aren't affected.
///
/// # Nodes
/// The number at the path, and the receipts below `<path>-receipts`. Receipts are deleted with
/// their sessions, except those of named writers.
///
/// ```no_run
/// # async fn example(client: roo_client::Client) -> roo_client::Result<()> {
/// use roo_client::recipes::Counter;
/// let counter = Counter::new(&client, "/counters/orders");
/// let orders = counter.add(1).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Counter {
    client: Client,
    path: String,
    encoding: Encoding,
    writer_state: Mutex<WriterState>,
}

#[derive(Debug)]
struct WriterState {
    receipts: Receipts,
    /// The counter's value and its node's version after this writer's last change.
    cached: Option<(i64, i32)>,
}

impl Counter {
    /// Creates a handle for the counter at `path`, in the format of Curator's
    /// `DistributedAtomicLong`. It doesn't contact the server.
    #[must_use]
    pub fn new(client: &Client, path: &str) -> Self {
        Self::with_encoding(client, path, Encoding::default())
    }

    /// Like [`Counter::new`], with another format.
    #[must_use]
    pub fn with_encoding(client: &Client, path: &str, encoding: Encoding) -> Self {
        let receipts = Receipts::of_session(client, receipts_path(path), acls::open());
        Self::build(client, path, encoding, receipts)
    }

    /// Like [`Counter::with_encoding`], for a named writer. Its receipt outlives the session, so
    /// that [`Counter::add_once`] works across sessions and processes. Only one process at a time
    /// may use the name.
    #[must_use]
    pub fn with_writer(client: &Client, path: &str, encoding: Encoding, writer: &str) -> Self {
        let receipts = Receipts::of_writer(client, receipts_path(path), writer, acls::open());
        Self::build(client, path, encoding, receipts)
    }

    fn build(client: &Client, path: &str, encoding: Encoding, receipts: Receipts) -> Self {
        Self {
            client: client.clone(),
            path: path.to_owned(),
            encoding,
            writer_state: Mutex::new(WriterState {
                receipts,
                cached: None,
            }),
        }
    }

    /// Returns the number; 0 if it doesn't exist yet. Like every read, this may be slightly
    /// outdated; see [`Counter::get_latest`].
    ///
    /// # Errors
    /// Like `get`; also if the node's data isn't a number in this format.
    pub async fn get(&self) -> Result<i64> {
        let node = none_if_missing(self.client.get(&self.path).await)?;
        node.map_or(Ok(0), |node| self.encoding.decode(&self.path, &node.data))
    }

    /// Returns the number, including every change that was completed before the call.
    ///
    /// # Errors
    /// Like [`Counter::get`] and `sync`.
    pub async fn get_latest(&self) -> Result<i64> {
        sync_with_leader(&self.client, &self.path).await?;
        self.get().await
    }

    /// Adds `amount` and returns the new value.
    ///
    /// # Errors
    /// If the session is lost, or if a call takes longer than `Options::with_request_timeout`; see
    /// [`crate::Error::outcome_unknown`]. Also if the result overflows, or if the node's data isn't
    /// a number in this format; the number is unchanged then.
    pub async fn add(&self, amount: i64) -> Result<i64> {
        let changed = self.change(None, |value| self.sum(value, amount).map(Some));
        Ok(changed.await?.1)
    }

    /// Adds `amount` idempotently, and returns the new value. `change` is the idempotency key: if
    /// the writer's last change had the same key, nothing is added, and that change's result is
    /// returned. So a change whose outcome is unknown after a lost session or a crash can be
    /// retried, as long as the writer has made no other change since. `change` must not be empty or
    /// contain spaces.
    ///
    /// # Errors
    /// Like [`Counter::add`].
    pub async fn add_once(&self, change: &str, amount: i64) -> Result<i64> {
        if change.is_empty() || change.contains(' ') {
            return Err(bad_data(
                &self.path,
                "the name of a change must not be empty or contain a space",
            ));
        }
        let changed = self.change(Some(change), |value| self.sum(value, amount).map(Some));
        Ok(changed.await?.1)
    }

    /// Sets the number to `value` and returns the previous value.
    ///
    /// # Errors
    /// Like [`Counter::add`].
    pub async fn set(&self, value: i64) -> Result<i64> {
        Ok(self.change(None, |_| Ok(Some(value))).await?.0)
    }

    /// Sets the number to `new` if it is `expected`, and returns whether it was.
    ///
    /// # Errors
    /// Like [`Counter::add`].
    pub async fn compare_and_set(&self, expected: i64, new: i64) -> Result<bool> {
        let decide = |value| Ok((value == expected).then_some(new));
        let (before, _) = self.change(None, decide).await?;
        Ok(before == expected)
    }

    fn sum(&self, value: i64, amount: i64) -> Result<i64> {
        let sum = value.checked_add(amount);
        sum.ok_or_else(|| bad_data(&self.path, "the result does not fit into 8 bytes"))
    }

    /// Sets the number to what `decide` returns for the current value, or leaves it unchanged for
    /// `None`. `name` is the idempotency key, if any. Returns the values before and after.
    async fn change(
        &self,
        name: Option<&str>,
        decide: impl Fn(i64) -> Result<Option<i64>>,
    ) -> Result<(i64, i64)> {
        let mut writer_state = self.writer_state.lock().await;
        let change = match name {
            Some(name) => {
                if let Some(note) = writer_state.receipts.recorded_note(name).await? {
                    return self.parse_note(&note);
                }
                name.to_owned()
            }
            None => writer_state.receipts.next_change_name(),
        };
        loop {
            let cached = writer_state.cached.take();
            let was_cached = cached.is_some();
            let (value, version) = match cached {
                Some(cached) => cached,
                None => self.read().await?,
            };
            let next = match decide(value) {
                Ok(Some(next)) => next,
                // Don't give up based on a cached value: read the number first.
                Ok(None) | Err(_) if was_cached => continue,
                Ok(None) => return Ok((value, value)),
                Err(error) => return Err(error),
            };
            let data = self.encoding.encode(&self.path, next)?;
            let multi = Multi::new().set(&self.path, data, version);
            let note = format!("{value} {next}");
            match writer_state
                .receipts
                .apply_once(&change, &multi, &note)
                .await?
            {
                Outcome::Done => {
                    writer_state.cached = Some((next, version_after(version)));
                    return Ok((value, next));
                }
                Outcome::AlreadyDone(note) => return self.parse_note(&note),
                Outcome::Refused(error)
                    if has_kind(&error, &ErrorKind::BadVersion)
                        || has_kind(&error, &ErrorKind::NoNode) => {}
                Outcome::Refused(error) => return Err(error),
            }
        }
    }

    /// Parses the note stored in a receipt: the values before and after the change.
    fn parse_note(&self, note: &str) -> Result<(i64, i64)> {
        let numbers = note
            .split_once(' ')
            .and_then(|(before, after)| Some((before.parse().ok()?, after.parse().ok()?)));
        numbers.ok_or_else(|| {
            bad_data(
                &self.path,
                "the writer's receipt does not belong to a counter",
            )
        })
    }

    /// Reads the number and its version. Creates the node if it doesn't exist.
    async fn read(&self) -> Result<(i64, i32)> {
        loop {
            match none_if_missing(self.client.get(&self.path).await)? {
                Some(node) if node.stat.version == -1 => {
                    let problem =
                        "the node has version -1, which means any version; set it once by hand";
                    return Err(bad_data(&self.path, problem));
                }
                Some(node) => {
                    let value = self.encoding.decode(&self.path, &node.data)?;
                    return Ok((value, node.stat.version));
                }
                None => {
                    let zero = self.encoding.encode(&self.path, 0)?;
                    ensure_node(&self.client, &self.path, &zero, NodeKind::Persistent).await?;
                }
            }
        }
    }

    /// Deletes the number; the next change starts from 0. Receipts of active writers are kept.
    ///
    /// # Errors
    /// Like `delete`.
    pub async fn delete(&self) -> Result<()> {
        none_if_missing(self.client.delete(&self.path, Version::Any).await).map(drop)
    }
}

fn receipts_path(path: &str) -> String {
    format!("{path}-receipts")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_encoded_like_curators_and_kazoos() {
        let encode = |encoding: Encoding, value| encoding.encode("/c", value).expect("fits");
        assert_eq!(encode(Encoding::Long, 258), [0, 0, 0, 0, 0, 0, 1, 2]);
        assert_eq!(encode(Encoding::Int, -2), [255, 255, 255, 254]);
        assert_eq!(encode(Encoding::Decimal, -17), b"-17");
        assert!(Encoding::Int.encode("/c", 1 << 31).is_err());
    }

    #[test]
    fn numbers_round_trip_and_an_empty_node_is_zero() {
        for encoding in [Encoding::Long, Encoding::Int, Encoding::Decimal] {
            let data = encoding.encode("/c", -12345).expect("fits");
            assert_eq!(encoding.decode("/c", &data).expect("read"), -12345);
            assert_eq!(encoding.decode("/c", b"").expect("read"), 0);
            assert!(encoding.decode("/c", b"abc").is_err());
        }
    }
}
