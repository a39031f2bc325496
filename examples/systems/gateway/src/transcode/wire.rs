//! Estimates the memory of a message before it is decoded, because four bytes on the wire can take 800 in memory.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_reflect::{Kind, MessageDescriptor};

/// A message with fields is a tree, whose first node has space for eleven of them.
const MESSAGE: usize = 800;

/// A value in a list that may have grown to twice its length.
const VALUE: usize = 112;

/// The decoder rejects deeper messages.
const MAX_DEPTH: usize = 100;

/// Returns the memory in bytes, without the content of strings. It ends at invalid data, as the decoder does.
pub(super) fn memory(message: &MessageDescriptor, data: &[u8]) -> usize {
    let mut total = 0;
    add(message, data, MAX_DEPTH, &mut total);
    total
}

fn add(
    message: &MessageDescriptor,
    mut data: &[u8],
    depth: usize,
    total: &mut usize,
) -> Option<()> {
    let depth = depth.checked_sub(1)?;
    let is_any = message.full_name() == "google.protobuf.Any";
    let mut payload = None;
    *total += if data.is_empty() { 0 } else { MESSAGE };

    while !data.is_empty() {
        let (number, wire_type) = decode_key(&mut data).ok()?;
        *total += VALUE;
        if wire_type != WireType::LengthDelimited {
            skip_field(wire_type, number, &mut data, DecodeContext::default()).ok()?;
            continue;
        }

        let length = decode_varint(&mut data).ok()?.try_into().ok()?;
        let content = data.split_off(..length)?;
        match message.get_field(number).map(|field| field.kind()) {
            Some(Kind::Message(child)) => _ = add(&child, content, depth, total),
            // Its JSON needs the message within it.
            Some(Kind::String) if is_any => {
                let name = str::from_utf8(content).ok().and_then(|url| url.rsplit('/').next());
                payload = name.and_then(|name| message.parent_pool().get_message_by_name(name));
            }
            Some(Kind::Bytes) if is_any => {
                _ = payload.as_ref().and_then(|it| add(it, content, depth, total));
            }
            Some(Kind::String | Kind::Bytes) | None => {}
            // The others are packed lists.
            Some(Kind::Double | Kind::Fixed64 | Kind::Sfixed64) => *total += VALUE * (length / 8),
            Some(Kind::Float | Kind::Fixed32 | Kind::Sfixed32) => *total += VALUE * (length / 4),
            Some(_) => *total += VALUE * content.iter().filter(|byte| byte.is_ascii()).count(),
        }
    }
    Some(())
}
