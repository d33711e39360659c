//! An English text with a stable id and named fields, so that no program has to parse the text.
//!
//! Scripts rely on ids and on the names of fields, so keep them when you reword a text. Variants of
//! one message share the part of the id before the first dot. The console translates by id;
//! `tests/e2e/console/translations.js` checks its translations against the calls of
//! [`message!`](crate::message!).

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Display;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Creates a [`Message`](crate::message::Message) from an id, a text as for `format!`, and the fields.
///
/// A field is `name` or `name = value`; the text needn't use it, and can't use other variables.
/// Values after a semicolon are only for the English text:
///
/// ```text
/// message!("lost", "lost server {server}: {cause}", server = id.0, cause)
/// message!("closed", "closed {what}", files; what = count(files, "file"))
/// ```
#[macro_export]
macro_rules! message {
    (@value $field:ident) => { $field };
    (@value $field:ident $value:expr) => { $value };
    ($id:literal, $text:literal $(,)?) => {
        $crate::message::Message::new($id, $text.into(), Vec::new())
    };
    (
        $id:literal, $text:literal $(, $field:ident $(= $value:expr)?)+ $(,)?
        $(; $($word:ident = $english:expr),+ $(,)?)?
    ) => {{
        use $crate::message::ToField as _;
        let fields = vec![$((
            stringify!($field).into(),
            $crate::message!(@value $field $($value)?).to_field(),
        )),+];
        let mut texts = fields.iter().map(|it| $crate::message::Field::text(&it.1));
        // `{field:.0}` uses a field without printing it.
        let text = format!(
            concat!($text $(, "{", stringify!($field), ":.0}")+)
            $(, $field = texts.next().unwrap_or_default())+
            $($(, $word = $english)+)?
        );
        $crate::message::Message::new($id, text, fields)
    }};
}

/// A text for people, and its meaning for programs.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Message {
    /// In English.
    pub text: String,
    /// `None` for a plain text, which is all that servers before 0.6.0 send.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<Cow<'static, str>>,
    /// The values that differ between messages with this id.
    #[serde(skip_serializing_if = "Fields::is_empty")]
    pub fields: Fields,
}

/// The fields of a message, by name. A map would take several times the memory.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fields(Vec<(Cow<'static, str>, Field)>);

/// The value of a field.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Field {
    /// A name, a number, or a text without an id.
    Text(String),
    /// Several values.
    List(Vec<Self>),
    /// A phrase with an id of its own, such as a cause.
    Message(Box<Message>),
}

/// What can be the value of a field. [`Message`] has no `Display`, so that it keeps its id here.
pub trait ToField {
    /// Copies the value.
    fn to_field(&self) -> Field;
}

impl Message {
    /// Use [`message!`](crate::message!), unless the id and the fields are only known at run time.
    #[must_use]
    pub fn new(
        id: &'static str,
        text: String,
        mut fields: Vec<(Cow<'static, str>, Field)>,
    ) -> Self {
        fields.sort();
        Self {
            text,
            id: Some(id.into()),
            fields: Fields(fields),
        }
    }

    /// Whether the message has this id.
    #[must_use]
    pub fn is(&self, id: &str) -> bool {
        self.id.as_deref() == Some(id)
    }

    /// The text after a field, if the text begins with that field.
    #[must_use]
    pub fn text_after(&self, name: &str) -> Option<&str> {
        let (_, field) = self.fields.0.iter().find(|it| it.0 == name)?;
        self.text.strip_prefix(&*field.text())
    }

    /// A copy with another value for a field, if the text begins with that field.
    #[must_use]
    pub fn with_beginning(&self, name: &str, value: &Self) -> Option<Self> {
        let mut copy = self.clone();
        copy.text = format!("{}{}", value.text, self.text_after(name)?);
        copy.fields.0.iter_mut().find(|it| it.0 == name)?.1 = value.to_field();
        Some(copy)
    }

    /// The memory that the message takes in addition to its own size.
    #[must_use]
    pub fn heap_bytes(&self) -> usize {
        let field = |it: &(Cow<'_, str>, Field)| size_of_val(it) + it.0.len() + it.1.heap_bytes();
        let id_bytes = self.id.as_deref().map_or(0, str::len);
        self.text.len() + id_bytes + self.fields.0.iter().map(field).sum::<usize>()
    }
}

impl From<String> for Message {
    fn from(text: String) -> Self {
        Self {
            text,
            ..Self::default()
        }
    }
}

impl From<&String> for Message {
    fn from(text: &String) -> Self {
        text.clone().into()
    }
}

impl From<&str> for Message {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl Fields {
    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Serialize for Fields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de> Deserialize<'de> for Fields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(|map| Self(Vec::from_iter(map)))
    }
}

impl Field {
    /// A field with several values.
    pub fn list(items: &[impl ToField]) -> Self {
        Self::List(items.iter().map(ToField::to_field).collect())
    }

    /// The value in an English text. The items of a list are separated by semicolons.
    #[must_use]
    pub fn text(&self) -> Cow<'_, str> {
        match self {
            Self::Text(text) => text.into(),
            Self::List(items) => Vec::from_iter(items.iter().map(Self::text))
                .join("; ")
                .into(),
            Self::Message(message) => (&message.text).into(),
        }
    }

    fn heap_bytes(&self) -> usize {
        match self {
            Self::Text(text) => text.len(),
            Self::List(items) => items
                .iter()
                .map(|it| size_of::<Self>() + it.heap_bytes())
                .sum(),
            Self::Message(message) => size_of::<Message>() + message.heap_bytes(),
        }
    }
}

impl<T: Display + ?Sized> ToField for T {
    fn to_field(&self) -> Field {
        Field::Text(self.to_string())
    }
}

impl ToField for Message {
    fn to_field(&self) -> Field {
        match self.id {
            Some(_) => Field::Message(Box::new(self.clone())),
            None => Field::Text(self.text.clone()),
        }
    }
}

impl ToField for Field {
    fn to_field(&self) -> Field {
        self.clone()
    }
}

/// A [`server_list`](crate::server_list) as a message.
pub fn servers(names: &[impl Display]) -> Message {
    let list = crate::server_list(&Vec::from_iter(names.iter().map(ToString::to_string)));
    message!("servers", "{list}", names = Field::list(names); list = list)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_is_made_of_the_fields() {
        let (files, cause) = (2, message!("test.full", "the disk is full"));
        let message = message!("test.lost", "{servers} lost {what}: {cause}",
            servers = servers(&[1]), files, cause; what = crate::count(files, "file"));
        assert_eq!(message.text, "server 1 lost 2 files: the disk is full");
        assert!(message.heap_bytes() > message.text.len() + 2 * size_of::<Message>());

        let both = message
            .with_beginning("servers", &servers(&[1, 2]))
            .unwrap();
        assert_eq!(both.text, "servers 1 and 2 lost 2 files: the disk is full");
        assert_eq!(both.text_after("servers"), message.text_after("servers"));
        assert_eq!(message.with_beginning("cause", &cause), None);
    }
}
