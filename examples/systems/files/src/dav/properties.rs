//! The properties that clients attach to a file or folder. One column holds them as JSON.

use dav_server::fs::DavProp;

use crate::error::{Error, Result};
use crate::path::FilePath;
use crate::tables::entry::Entry;
use crate::tables::write::Write;

const MAX_BYTES: usize = 4096;

/// The namespace, the name, and the whole element as XML.
type Stored = Vec<(Option<String>, String, String)>;

pub(super) fn all(entry: &Entry) -> Vec<DavProp> {
    let property = |(namespace, name, xml): (_, _, String)| DavProp {
        name,
        prefix: None,
        namespace,
        xml: Some(xml.into_bytes()),
    };
    stored(entry).into_iter().map(property).collect()
}

/// Sets the properties that come with `true`, and removes the others.
pub(super) async fn patch(
    write: &mut Write<'_>,
    path: FilePath,
    changes: Vec<(bool, DavProp)>,
) -> Result<()> {
    let mut all = stored(&write.get(&path).await?.ok_or(Error::NotFound)?);
    for (is_set, DavProp { namespace, name, xml, .. }) in changes {
        all.retain(|old| (&old.0, &old.1) != (&namespace, &name));
        if is_set {
            all.push((
                namespace,
                name,
                String::from_utf8_lossy(&xml.unwrap_or_default()).into_owned(),
            ));
        }
    }
    let json = serde_json::json!(all).to_string();
    if json.len() > MAX_BYTES {
        return Err(Error::TooLarge {
            field: "properties",
            limit: MAX_BYTES,
            unit: "bytes per file",
        });
    }
    write.set_properties(&path, &json).await
}

fn stored(entry: &Entry) -> Stored {
    serde_json::from_str(&entry.properties).unwrap_or_default()
}
