//! The message fields that a URL's path or query can set, such as `author.name`. A URL has only
//! strings, so each value is converted to the JSON for the field's type, and then parsed.

use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};
use serde_json::json;

use super::json::{self, InvalidField, MAX_DEPTH};

/// The fields that lead from a message to one of its nested fields.
#[derive(Debug, PartialEq)]
pub(super) struct FieldPath {
    parents: Vec<FieldDescriptor>,
    leaf: FieldDescriptor,
}

impl FieldPath {
    /// Finds a field by its dotted path. Each part of the path can be the field's name in the
    /// `.proto` file, or its JSON name.
    pub(super) fn resolve(message: &MessageDescriptor, path: &str) -> Option<Self> {
        let find = |message: &MessageDescriptor, name| {
            message.get_field_by_name(name).or_else(|| message.get_field_by_json_name(name))
        };

        let mut names = path.split('.');
        let mut parents = Vec::new();
        let mut leaf = find(message, names.next()?)?;
        for name in names {
            if leaf.is_list() || leaf.is_map() || parents.len() == MAX_DEPTH {
                return None;
            }
            let child = find(leaf.kind().as_message()?, name)?;
            parents.push(std::mem::replace(&mut leaf, child));
        }
        Some(Self { parents, leaf })
    }

    /// Returns the first field of the path, such as `author` in `author.name`.
    pub(super) fn root(&self) -> &FieldDescriptor {
        self.parents.first().unwrap_or(&self.leaf)
    }

    pub(super) fn leaf(&self) -> &FieldDescriptor {
        &self.leaf
    }

    /// Returns whether setting this field would clear another member of the same `oneof` that is
    /// already set in `message`.
    pub(super) fn conflicts_with_oneof(&self, mut message: &DynamicMessage) -> bool {
        for field in self.parents.iter().chain([&self.leaf]) {
            let is_rival = |other: FieldDescriptor| other != *field && message.has_field(&other);
            if field.containing_oneof().is_some_and(|oneof| oneof.fields().any(is_rival)) {
                return true;
            }
            match message.fields().find(|(other, _)| other == field) {
                Some((_, Value::Message(child))) => message = child,
                _ => break,
            }
        }
        false
    }

    /// Sets the field to the value that `text` represents. For a repeated field, appends the value.
    /// For a map, inserts the value under `key`.
    pub(super) fn set(
        &self,
        mut message: &mut DynamicMessage,
        key: Option<&str>,
        text: &str,
    ) -> Result<(), InvalidField> {
        let kind = self.leaf.kind();
        let value = match (key, kind.as_message().filter(|_| self.leaf.is_map())) {
            (Some(key), Some(entry)) => {
                json!({ key: to_json(&entry.map_entry_value_field().kind(), text) })
            }
            _ if self.leaf.is_list() => json!([to_json(&kind, text)]),
            _ => to_json(&kind, text),
        };
        let value = json::parse_field(&self.leaf, value.to_string().as_bytes(), false);
        let value = value.map_err(|error| InvalidField::new(&self.name(), &error.reason))?;

        for parent in &self.parents {
            message = message.get_field_mut(parent).as_message_mut().expect("checked by `resolve`");
        }
        match (message.get_field_mut(&self.leaf), value) {
            (Value::List(list), Some(Value::List(more))) => list.extend(more),
            (Value::Map(map), Some(Value::Map(more))) => map.extend(more),
            // A default value such as `0` or `""` can be parsed as `None`, but must still overwrite
            // a value from the request body.
            (field, value) => *field = value.unwrap_or_else(|| Value::default_value(&kind)),
        }
        Ok(())
    }

    pub(super) fn name(&self) -> String {
        let names: Vec<_> =
            self.parents.iter().chain([&self.leaf]).map(FieldDescriptor::name).collect();
        names.join(".")
    }
}

/// Converts a string from a URL to JSON. The protobuf JSON mapping accepts strings for numbers,
/// bytes, timestamps, and durations. Booleans, enum numbers, and field masks need converting.
fn to_json(kind: &Kind, text: &str) -> serde_json::Value {
    let is = |name| kind.as_message().is_some_and(|message| message.full_name() == name);

    if *kind == Kind::Bool || is("google.protobuf.BoolValue") {
        match text {
            "true" | "True" | "1" => true.into(),
            "false" | "False" | "0" => false.into(),
            _ => text.into(),
        }
    } else if let (Kind::Enum(_), Ok(number)) = (kind, text.parse::<i32>()) {
        number.into()
    } else if is("google.protobuf.FieldMask") {
        camel_case(text).into()
    } else {
        text.into()
    }
}

/// Converts `page_count` to `pageCount`. The JSON of a field mask requires camel case, but clients
/// also write `update_mask=page_count` in URLs.
fn camel_case(text: &str) -> String {
    let mut words = text.split('_');
    let mut result = words.next().unwrap_or_default().to_owned();
    for word in words {
        let mut letters = word.chars();
        result.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        result.extend(letters);
    }
    result
}
