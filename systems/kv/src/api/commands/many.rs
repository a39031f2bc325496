//! The multi-key commands. They are not atomic, because each key is read or written in a separate
//! operation.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::{join_all, try_join_all};

use crate::api::shares::{MAX_COST, READ_COST, Share};
use crate::error::{Failure, Outcome, invalid};
use crate::message::{Consistency, Write};
use crate::node::Node;
use crate::read::check_key;

/// The maximum total size of the values in one reply, in bytes.
const MAX_REPLY: usize = 16 << 20;

/// Reads the values of `keys`, and returns each value after passing it through `keep`. `EXISTS`
/// uses `keep` to discard the values' bytes.
pub(super) async fn read(
    node: &Arc<Node>,
    share: &Share,
    keys: &[Bytes],
    levels: Consistency,
    keep: fn(Bytes) -> Bytes,
) -> Outcome<Vec<Option<Bytes>>> {
    let mut values = Vec::new();
    let mut bytes = 0;

    for keys in keys.chunks((MAX_COST / READ_COST) as usize) {
        for record in try_join_all(keys.iter().map(|key| share.read(node, key, levels))).await? {
            let value = record.value(node.time.now()).map(keep);
            bytes += value.as_ref().map_or(0, Bytes::len);
            values.push(value);
        }

        if bytes > MAX_REPLY {
            return Err(invalid("reply too long: at most 16 MiB"));
        }
    }

    Ok(values)
}

/// Writes keys, and returns how many of them had a value. For `Write::Repair`, returns how many
/// needed a repair.
pub(super) async fn write(
    node: &Arc<Node>,
    writes: BTreeMap<Bytes, Write>,
    levels: Consistency,
) -> Outcome<usize> {
    writes.keys().try_for_each(|key| check_key(key))?;

    let mut results = Vec::new();
    for writes in Vec::from_iter(writes).chunks(MAX_COST as usize) {
        let writes = writes.iter().map(|(key, write)| node.write(key, write.clone(), levels));
        let written = join_all(writes).await;
        results.extend_from_slice(&written);

        let Some(failure) = written.into_iter().find_map(Result::err) else { continue };
        // Any failure other than `Indeterminate` tells the client that nothing has changed. So if
        // any key was written, or may have been, report the whole command as indeterminate.
        if results.iter().any(|result| matches!(result, Ok(_) | Err(Failure::Indeterminate(_)))) {
            return Err(Failure::Indeterminate(failure.reason().into()));
        }
        return Err(failure);
    }

    Ok(results.iter().filter(|result| **result == Ok(true)).count())
}
