//! The results of admin commands: any value that can be serialised. Fields have the same names and
//! order as in Apache ZooKeeper's responses.

use serde::ser::{Serialize, Serializer};

use super::json::Response;

/// The result of a command.
pub type CommandResult<'a> = Result<Box<dyn Response + 'a>, Failure>;

/// A successful result with the fields of this value.
pub(super) fn json<'a>(value: impl Serialize + 'a) -> CommandResult<'a> {
    Ok(Box::new(value))
}

/// Builds a serialisable value from `name: value` pairs, which may have serde attributes. Unlike
/// `serde_json::json!`, it preserves the order of the fields.
macro_rules! object {
    ($($(#[$attribute:meta])* $name:ident: $value:expr),* $(,)?) => {{
        // Each field's type is a parameter with the field's name.
        #[allow(non_camel_case_types)]
        let object = {
            #[derive(serde::Serialize)]
            struct Object<$($name),*> { $($(#[$attribute])* $name: $name),* }
            Object { $($name: $value),* }
        };
        object
    }};
}
pub(super) use object;

/// Why a command has failed. The texts are Apache's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    #[error("Unknown command: {0}")]
    Unknown(String),
    /// The server has no leader, and the command needs one.
    #[error("{}", super::NOT_SERVING)]
    NotServing,
    /// The command itself failed.
    #[error("{0}")]
    Failed(String),
}

/// Names and values in the order in which they're shown. As JSON, they're one object.
#[derive(Clone, Debug)]
pub struct Pairs<K, V>(pub Vec<(K, V)>);

impl<K: Serialize, V: Serialize> Serialize for Pairs<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

/// The value of a metric.
#[derive(Clone, Debug, PartialEq, serde::Serialize)]
#[serde(untagged)]
pub enum Value {
    Count(u64),
    /// Where Apache's server uses negative values, for example for "none yet".
    Signed(i64),
    Decimal(f64),
    Text(String),
}

impl From<u64> for Value {
    fn from(value: u64) -> Self {
        Self::Count(value)
    }
}

impl From<usize> for Value {
    fn from(value: usize) -> Self {
        Self::Count(value as u64)
    }
}

impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Self::Signed(value)
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Self {
        Self::Decimal(value)
    }
}

impl From<&str> for Value {
    fn from(value: &str) -> Self {
        Self::Text(value.to_owned())
    }
}

impl From<String> for Value {
    fn from(value: String) -> Self {
        Self::Text(value)
    }
}
