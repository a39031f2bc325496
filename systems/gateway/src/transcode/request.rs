//! Builds the message of a gRPC call from the body, the query, and the path of a request.

use std::collections::HashSet;

use bytes::Bytes;
use http::Method;
use percent_encoding::percent_decode_str;
use prost_reflect::{DynamicMessage, MessageDescriptor, Value};

use super::api::{Binding, Part};
use super::fields::FieldPath;
use super::json::{self, InvalidField};
use super::{raw_body, update_mask};
use crate::config::Transcode;

/// The estimated bytes of memory for each parsed JSON value. It is high because even the three
/// bytes `{},` can become a nested message with its own tree of fields.
const MEMORY_PER_VALUE: usize = 1 << 10;

/// The number of copies that parsing can make of each string in a request. It is used to estimate
/// how much memory the request needs.
const COPIES: usize = 3;

/// The parts of a REST request from which the gRPC request message is built.
#[derive(Debug)]
pub(super) struct Input {
    /// The values of the variables in the path.
    pub(super) values: Vec<Vec<u8>>,
    pub(super) query: String,
    pub(super) content_type: String,
    pub(super) body: Bytes,
}

impl Input {
    pub(super) fn len(&self) -> usize {
        self.query.len() + self.body.len()
    }

    /// Checks the JSON's depth and number of values, and estimates the bytes of memory that
    /// `into_message` may need.
    pub(super) fn memory(
        &self,
        binding: &Binding,
        options: &Transcode,
    ) -> Result<usize, InvalidField> {
        let is_json = binding.body.as_ref().is_some_and(|part| !part.is_raw(&binding.rpc.input()));
        let in_body = if is_json {
            json::count_values(&self.body, options.max_values, binding.has_masks)?
        } else {
            0
        };
        let in_query = self.query.split(['&', '.']).count();

        Ok(COPIES * self.len() + MEMORY_PER_VALUE * (in_body + in_query))
    }

    pub(super) fn into_message(
        self,
        binding: &Binding,
        options: &Transcode,
    ) -> Result<DynamicMessage, InvalidField> {
        let mut message = self.read_body(binding, options)?;
        self.read_query(binding, options, &mut message)?;
        if binding.method == Some(Method::PATCH)
            && let Some(part @ Part::Field(field)) = &binding.body
            && !part.is_raw(&binding.rpc.input())
        {
            update_mask::fill(&mut message, field, &self.body);
        }

        // Apply the path's variables last, so that the body and the query cannot override them. The
        // route may have authorized the client only for the resource in the path.
        for (field, value) in binding.variables.iter().zip(&self.values) {
            let text = str::from_utf8(value);
            let text = text.map_err(|_| InvalidField::new(&field.name(), "expected UTF-8"))?;
            field.set(&mut message, None, text)?;
        }
        Ok(message)
    }

    fn read_body(
        &self,
        binding: &Binding,
        options: &Transcode,
    ) -> Result<DynamicMessage, InvalidField> {
        let mut message = DynamicMessage::new(binding.rpc.input());
        let Some(part) = &binding.body else { return Ok(message) };

        let raw = |kind: &MessageDescriptor| raw_body::wrap(kind, &self.content_type, &self.body);
        let json = Some(&*self.body).filter(|json| !json.trim_ascii().is_empty());

        match part {
            Part::Whole => {
                if let Some(raw) = raw(&binding.rpc.input()) {
                    message = raw;
                } else if let Some(json) = json {
                    message =
                        json::parse_message(binding.rpc.input(), json, options.ignore_unknown)?;
                }
            }
            Part::Field(field) => {
                let kind = field.kind();
                if let Some(raw) = kind.as_message().filter(|_| !field.is_list()).and_then(raw) {
                    message.set_field(field, Value::Message(raw));
                } else if let Some(json) = json
                    && let Some(value) = json::parse_field(field, json, options.ignore_unknown)?
                {
                    message.set_field(field, value);
                }
            }
        }
        Ok(message)
    }

    fn read_query(
        &self,
        binding: &Binding,
        options: &Transcode,
        message: &mut DynamicMessage,
    ) -> Result<(), InvalidField> {
        let mut seen = HashSet::new();
        for parameter in self.query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            let name = decode(name).ok_or_else(|| InvalidField::new(name, "expected UTF-8"))?;
            let invalid = |reason| InvalidField::new(&name, reason);

            let entry = name.strip_suffix(']').and_then(|name| name.split_once('['));
            let (path, key) = entry.map_or((&*name, None), |(path, key)| (path, Some(key)));
            let field = match query_field(binding, path, key.is_some()) {
                Ok(field) => field,
                Err(_) if options.ignore_unknown => continue,
                Err(reason) => return Err(invalid(reason)),
            };

            // Reject a second value for the same field, because a firewall might check one value
            // while the server uses the other (parameter pollution).
            if !field.leaf().is_list() && !seen.insert((field.name(), key.map(str::to_owned))) {
                return Err(invalid("expected only one value"));
            }
            if field.conflicts_with_oneof(message) {
                return Err(invalid("another field of its `oneof` is set"));
            }
            field.set(message, key, &decode(value).ok_or_else(|| invalid("expected UTF-8"))?)?;
        }
        Ok(())
    }
}

/// Returns the field that a query parameter sets, or why there is none.
fn query_field(binding: &Binding, path: &str, has_key: bool) -> Result<FieldPath, &'static str> {
    let field = FieldPath::resolve(&binding.rpc.input(), path);
    let field = field.filter(|field| field.leaf().is_map() || !has_key);
    let field = field.ok_or("unknown query parameter")?;

    match &binding.body {
        Some(Part::Whole) => Err("expected it in the body, not in the query"),
        Some(Part::Field(body)) if body == field.root() => {
            Err("expected it in the body, not in the query")
        }
        _ if field.leaf().is_map() && !has_key => Err("expected `name[key]=value` for a map"),
        _ => Ok(field),
    }
}

/// Percent-decodes a name or a value in a query string. Returns `None` for invalid UTF-8. The usual
/// query parsers replace such bytes instead, which would give two different URLs the same meaning.
fn decode(text: &str) -> Option<String> {
    String::from_utf8(percent_decode_str(&text.replace('+', " ")).collect()).ok()
}
