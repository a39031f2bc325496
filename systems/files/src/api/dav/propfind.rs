//! `PROPFIND` (RFC 4918, section 9.1). A listing is read page by page while the client receives it.

use std::vec::IntoIter;

use axum::body::Body;
use axum::response::Response;
use futures_util::stream;
use http::StatusCode;
use roxmltree::Node;

use super::headers::{self, Depth};
use super::xml::{self, DAV, escape};
use super::{Dav, locks};
use crate::api::mount::Mount;
use crate::db;
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::limits::hold_until_sent;
use crate::lock::Lock;
use crate::path::FilePath;
use crate::properties::{Name, Property};
use crate::tree::Tree;

/// The live (server-maintained) properties that an `allprop` request returns. Of these, clients can
/// only set `displayname`.
pub(super) const LIVE: [&str; 8] = [
    "resourcetype",
    "displayname",
    "getcontentlength",
    "getcontenttype",
    "getetag",
    "getlastmodified",
    "supportedlock",
    "lockdiscovery",
];

/// The properties of RFC 4331, which a client must ask for by name.
pub(super) const QUOTA: [&str; 2] = ["quota-available-bytes", "quota-used-bytes"];

/// A listing is sent in frames of about this many bytes.
const FRAME: usize = 32 << 10;

/// The properties that a `PROPFIND` request asks for.
struct Selection {
    has_all: bool,
    has_values: bool,
    /// The properties that the request names in its `prop` or `include` element.
    names: Vec<Name>,
}

pub(super) async fn propfind(dav: &Dav, body: Body) -> Result<Response> {
    let Dav { tree, mount, path, preconditions, head } = dav;
    let depth = headers::depth(&head.headers)?;
    let selection = Selection::parse(xml::read(body).await?.as_deref())?;

    let permit = tree.permit(&tree.app.limits.listings).await?;
    let target = tree.get(path).await?;
    preconditions.check_read(tree, &target).await?.require_proceed()?;

    let mut listing = Listing {
        tree: tree.clone(),
        mount: mount.clone(),
        href: dav.href(),
        folder: path.clone(),
        depth,
        locks: if selection.has("lockdiscovery") { tree.locks().await? } else { Vec::new() },
        used: None,
        after: (target.is_folder() && depth != Depth::Zero).then(|| path.clone()),
        page: vec![target].into_iter(),
        is_complete: false,
        selection,
    };
    if !tree.is_visitor() && QUOTA.iter().any(|name| listing.selection.has(name)) {
        listing.used = Some(db::owners::counters(&tree.app.db, &tree.owner).await?.used);
    }

    let first = listing.fill(xml::MULTISTATUS_START.to_owned()).await?;
    let body = if listing.is_complete { first.into() } else { listing.into_body(first) };
    Ok(hold_until_sent(xml::response(StatusCode::MULTI_STATUS, body), permit))
}

impl Selection {
    fn parse(text: Option<&str>) -> Result<Self> {
        let all = Self { has_all: true, has_values: true, names: Vec::new() };
        let Some(text) = text else { return Ok(all) };

        let document = xml::parse(text, "propfind")?;
        let child = |name| xml::child(document.root_element(), name);
        let names = |list: Option<Node<'_, '_>>| {
            xml::names(list.iter().flat_map(Node::children).filter(Node::is_element))
        };

        match (child("prop"), child("allprop"), child("propname")) {
            (prop @ Some(_), None, None) => Ok(Self { has_all: false, names: names(prop)?, ..all }),
            (None, Some(_), None) => Ok(Self { names: names(child("include"))?, ..all }),
            (None, None, Some(_)) => Ok(Self { has_values: false, ..all }),
            _ => Err(Error::invalid("body", "one of `prop`, `allprop`, and `propname`")),
        }
    }

    /// Returns whether the client has asked for this live property.
    fn has(&self, live: &str) -> bool {
        (self.has_all && LIVE.contains(&live))
            || self.names.iter().any(|name| name.namespace == DAV && name.local == live)
    }
}

struct Listing {
    tree: Tree,
    mount: Mount,
    href: String,
    folder: FilePath,
    depth: Depth,
    selection: Selection,
    locks: Vec<Lock>,
    used: Option<u64>,
    page: IntoIter<Entry>,
    /// The path after which the next page begins, or `None` if there are no more pages.
    after: Option<FilePath>,
    is_complete: bool,
}

impl Listing {
    /// Streams the listing, starting with the frame `first`. An error aborts the connection,
    /// because a sync client that got a truncated listing would treat the missing entries as
    /// deleted.
    fn into_body(self, first: String) -> Body {
        let next = async |(mut listing, first): (Self, Option<String>)| {
            let frame = match first {
                Some(first) => first,
                None if listing.is_complete => return Ok(None),
                None => listing.fill(String::new()).await?,
            };
            Result::<_>::Ok(Some((frame, (listing, None))))
        };
        Body::from_stream(stream::try_unfold((self, Some(first)), next))
    }

    /// Appends entries to `frame` until it is full. If no entries are left, also appends the
    /// closing tag.
    async fn fill(&mut self, mut frame: String) -> Result<String> {
        // Yield once per frame. Otherwise, a large listing could run for a long time without giving
        // the thread to other clients' requests.
        tokio::task::yield_now().await;

        while frame.len() < FRAME {
            if let Some(entry) = self.page.next() {
                frame.push_str(&self.describe(&entry));
            } else if let Some(after) = self.after.take() {
                let page = self.tree.on_behalf(self.read_page(&after)).await?;
                self.after = page.get(db::files::PAGE - 1).map(|last| last.path.clone());
                self.page = page.into_iter();
            } else {
                frame.push_str(xml::MULTISTATUS_END);
                self.is_complete = true;
                break;
            }
        }
        Ok(frame)
    }

    async fn read_page(&self, after: &FilePath) -> Result<Vec<Entry>> {
        match self.depth {
            Depth::Infinity => self.tree.descendants(&self.folder, after).await,
            _ => self.tree.children(&self.folder, after).await,
        }
    }

    fn describe(&self, entry: &Entry) -> String {
        let dead = if self.tree.is_visitor() { Vec::new() } else { entry.properties.parse() };
        let mut names = Vec::new();
        if self.selection.has_all {
            let live =
                LIVE.map(|local| Name { namespace: DAV.to_owned(), local: local.to_owned() });
            names.extend(live);
            names.extend(dead.iter().map(|property| property.name.clone()));
        }

        let mut found = String::new();
        let mut missing = String::new();
        let mut seen = Vec::new();
        for name in names.iter().chain(&self.selection.names) {
            if seen.contains(&name) {
                continue;
            }
            seen.push(name);

            match self.property(entry, &dead, name) {
                Some(element) if self.selection.has_values => found.push_str(&element),
                Some(_) => found.push_str(&xml::empty_element(name)),
                None if self.selection.names.contains(name) => {
                    missing.push_str(&xml::empty_element(name));
                }
                None => {}
            }
        }

        let mut content = String::new();
        if !found.is_empty() || missing.is_empty() {
            content.push_str(&xml::propstat(&found, StatusCode::OK, ""));
        }
        if !missing.is_empty() {
            content.push_str(&xml::propstat(&missing, StatusCode::NOT_FOUND, ""));
        }

        let end = if entry.is_folder() { "/" } else { "" };
        xml::resource(
            &format!("{}{}{end}", self.href, entry.path.url_below(&self.folder)),
            &content,
        )
    }

    /// Returns the XML element for the property `name`, or `None` if the entry has no such
    /// property.
    fn property(&self, entry: &Entry, dead: &[Property], name: &Name) -> Option<String> {
        if let Some(property) = dead.iter().find(|property| property.name == *name) {
            return Some(property.xml.clone());
        }

        let local = (name.namespace == DAV).then_some(name.local.as_str())?;
        let is_file = !entry.is_folder();
        let value = match local {
            "resourcetype" if is_file => String::new(),
            "resourcetype" => "<D:collection/>".to_owned(),
            "displayname" => escape(entry.path.name()),
            "getcontentlength" if is_file => entry.size.to_string(),
            "getcontenttype" if is_file => entry.media_type().to_owned(),
            "getetag" => entry.etag()?,
            "getlastmodified" => httpdate::fmt_http_date(entry.modified_time()),
            "supportedlock" if self.tree.is_visitor() => String::new(),
            "supportedlock" => locks::SUPPORTED.to_owned(),
            "lockdiscovery" => locks::discovery(&self.locks, &self.mount, entry),
            "quota-used-bytes" => self.used?.to_string(),
            "quota-available-bytes" => {
                self.tree.app.policy.quota.saturating_sub(self.used?).to_string()
            }
            _ => return None,
        };
        Some(format!("<D:{local}>{value}</D:{local}>"))
    }
}
