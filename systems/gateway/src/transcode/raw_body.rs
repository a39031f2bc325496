//! `google.api.HttpBody`: a message that carries a body of any content type, instead of JSON.

use bytes::Bytes;
use http::HeaderValue;
use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage, Value};

const NAME: &str = "google.api.HttpBody";

/// Wraps `data` in an `HttpBody` message. Returns `None` if `kind` is not `google.api.HttpBody`.
pub(super) fn wrap(
    kind: &MessageDescriptor,
    content_type: &str,
    data: &Bytes,
) -> Option<DynamicMessage> {
    let mut message = is_raw(kind).then(|| DynamicMessage::new(kind.clone()))?;
    message.try_set_field_by_name("content_type", Value::String(content_type.to_owned())).ok()?;
    message.try_set_field_by_name("data", Value::Bytes(data.clone())).ok()?;
    Some(message)
}

pub(super) fn is_raw(kind: &MessageDescriptor) -> bool {
    kind.full_name() == NAME
}

/// Returns the content type and the data of an `HttpBody` message, or `None` if the message has
/// another type.
pub(super) fn unwrap(message: &DynamicMessage) -> Option<(HeaderValue, Bytes)> {
    if !is_raw(&message.descriptor()) {
        return None;
    }

    let content_type = message.get_field_by_name("content_type")?;
    let content_type = content_type.as_str().filter(|it| !it.is_empty());
    let content_type = content_type.and_then(|it| HeaderValue::from_bytes(it.as_bytes()).ok());
    let content_type = content_type.unwrap_or(HeaderValue::from_static("application/octet-stream"));
    Some((content_type, message.get_field_by_name("data")?.as_bytes()?.clone()))
}
