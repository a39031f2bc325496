//! The properties that WebDAV clients attach to a file or folder (dead properties).

use common::db;

/// The maximum size of all properties of one file or folder, in bytes of JSON.
pub(crate) const MAX_PROPERTIES: u64 = 4096;

/// The name of a property. The namespace may be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Name {
    pub(crate) namespace: String,
    pub(crate) local: String,
}

pub(crate) struct Property {
    pub(crate) name: Name,
    /// The property's whole XML element, including declarations of all namespaces that it uses.
    pub(crate) xml: String,
}

/// All properties of a file or folder, as a JSON string. Most requests never parse the string.
#[derive(Clone, Debug)]
pub(crate) struct Properties(String);

db::newtype!(Properties(String));

impl Properties {
    pub(crate) fn new(all: &[Property]) -> Self {
        let rows: Vec<_> =
            all.iter().map(|Property { name, xml }| [&name.namespace, &name.local, xml]).collect();
        Self(serde_json::json!(rows).to_string())
    }

    pub(crate) fn parse(&self) -> Vec<Property> {
        let rows: Vec<(Option<String>, String, String)> =
            serde_json::from_str(&self.0).unwrap_or_default();
        let property = |(namespace, local, xml): (Option<String>, _, _)| Property {
            name: Name { namespace: namespace.unwrap_or_default(), local },
            xml,
        };
        rows.into_iter().map(property).collect()
    }

    /// Returns the bytes that count toward the quota.
    pub(crate) fn cost(&self) -> u64 {
        self.0.len().saturating_sub("[]".len()) as u64
    }
}

impl Default for Properties {
    fn default() -> Self {
        Self("[]".to_owned())
    }
}
