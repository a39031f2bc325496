//! Fills the `update_mask` of a `PATCH` request with the fields in the request's body, as
//! grpc-gateway does. Many servers read an empty mask as "all fields", and would erase the fields
//! that the client has omitted (<https://google.aip.dev/134>).

use std::collections::BTreeMap;

use prost_reflect::{DynamicMessage, FieldDescriptor, MessageDescriptor, ReflectMessage, Value};
use serde_json::value::RawValue;

const FIELD_MASK: &str = "google.protobuf.FieldMask";

/// If `request` has exactly one `FieldMask` field and that mask is empty, fills the mask with the
/// fields that appear in `json`. `json` is the request body, which has already been parsed into the
/// `body` field. Does nothing if that field can only be updated as a whole (see `with_own_fields`).
pub(super) fn fill(request: &mut DynamicMessage, body: &FieldDescriptor, json: &[u8]) {
    let is_mask = |field: &FieldDescriptor| {
        !field.is_list() && field.kind().as_message().is_some_and(|it| it.full_name() == FIELD_MASK)
    };
    let masks: Vec<_> = request.descriptor().fields().filter(is_mask).collect();
    let ([mask], Some(resource)) = (&masks[..], with_own_fields(body)) else { return };

    let mut paths = Vec::new();
    collect_paths(&resource, json, "", &mut paths);
    if paths.is_empty() {
        return;
    }

    let mask = request.get_field_mut(mask).as_message_mut();
    let given = mask.and_then(|mask| mask.get_field_by_name_mut("paths")?.as_list_mut());
    if let Some(given) = given.filter(|given| given.is_empty()) {
        paths.sort_unstable();
        paths.dedup();
        given.extend(paths.into_iter().map(Value::String));
    }
}

/// Adds the path of each field in a JSON object to `paths`. For a nested message that is neither
/// empty nor a well-known type, adds the paths of its fields instead.
fn collect_paths(message: &MessageDescriptor, json: &[u8], prefix: &str, paths: &mut Vec<String>) {
    let object: BTreeMap<String, &RawValue> = serde_json::from_slice(json).unwrap_or_default();

    for (name, value) in object {
        let field =
            message.get_field_by_json_name(&name).or_else(|| message.get_field_by_name(&name));
        let Some(field) = field else { continue };
        let path = [prefix, field.name()].concat();

        let Some(nested) = with_own_fields(&field).filter(|_| has_members(value)) else {
            paths.push(path);
            continue;
        };
        collect_paths(&nested, value.get().as_bytes(), &format!("{path}."), paths);
    }
}

/// Returns a field's message type if a mask can name the fields inside it. Returns `None` for
/// scalars, lists, maps, and well-known types, which are updated as a whole.
fn with_own_fields(field: &FieldDescriptor) -> Option<MessageDescriptor> {
    let message = field.kind().as_message()?.clone();
    let is_whole = field.is_list() || field.is_map() || message.package_name() == "google.protobuf";
    (!is_whole).then_some(message)
}

fn has_members(json: &RawValue) -> bool {
    json.get().strip_prefix('{').is_some_and(|rest| !rest.trim_start().starts_with('}'))
}
