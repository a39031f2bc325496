//! `PROPPATCH` (RFC 4918, section 9.2). Either all instructions succeed, or none.

use axum::body::Body;
use axum::response::Response;
use http::StatusCode;
use roxmltree::Node;

use super::Dav;
use super::propfind::{LIVE, QUOTA};
use super::xml::{self, DAV};
use crate::entry::Entry;
use crate::error::{Error, Result};
use crate::files;
use crate::locking::{self, Access};
use crate::properties::{MAX_PROPERTIES, Name, Properties, Property};

/// An instruction to set a property to `xml`, or to remove it if `xml` is `None`.
struct Instruction {
    name: Name,
    xml: Option<String>,
}

pub(super) async fn proppatch(dav: &Dav, body: Body) -> Result<Response> {
    let instructions = parse(&xml::read(body).await?.unwrap_or_default());

    // Look up the resource before reporting a parse error, because 404 takes precedence over an
    // invalid body.
    let mut tx = dav.tree.begin().await?;
    let entry = files::get(&mut tx, &dav.path).await?;
    let instructions = instructions?;
    dav.preconditions.check_write(&mut tx, Some(&entry)).await?;
    locking::check(&tx, &entry.path, Access::Modify)?;

    // Refuse all properties on the root folder, which has no database row to store them in.
    let is_refused =
        |instruction: &Instruction| is_protected(&instruction.name) || entry.path.is_root();
    if instructions.iter().any(is_refused) {
        return Ok(report(dav, &entry, &instructions, is_refused, StatusCode::FORBIDDEN));
    }

    let new = apply(&entry.properties, &instructions);
    let stored = match new.cost() {
        ..=MAX_PROPERTIES => files::set_properties(&mut tx, &entry, &new).await,
        _ => Err(Error::Quota(MAX_PROPERTIES)),
    };
    if let Err(Error::Quota(_)) = stored {
        let is_set = |instruction: &Instruction| instruction.xml.is_some();
        return Ok(report(dav, &entry, &instructions, is_set, StatusCode::INSUFFICIENT_STORAGE));
    }

    stored?;
    dav.tree.commit(tx).await?;
    Ok(report(dav, &entry, &instructions, |_| true, StatusCode::OK))
}

/// Parses a `PROPPATCH` body. If it has several instructions for one property, only the last one is
/// returned.
fn parse(text: &str) -> Result<Vec<Instruction>> {
    let document = xml::parse(text, "propertyupdate")?;
    let mut elements = Vec::new();
    for action in document.root_element().children() {
        let is_set = xml::is(action, "set");
        if is_set || xml::is(action, "remove") {
            let properties =
                xml::child(action, "prop").into_iter().flat_map(|prop| prop.children());
            elements.extend(properties.filter(Node::is_element).map(|element| (element, is_set)));
        }
    }
    if elements.is_empty() {
        return Err(Error::invalid("body", "a property in `set` or `remove`"));
    }

    let names = xml::names(elements.iter().map(|&(element, _)| element))?;
    let mut instructions: Vec<Instruction> = Vec::new();
    for (name, (element, is_set)) in names.into_iter().zip(elements) {
        instructions.retain(|earlier| earlier.name != name);
        instructions.push(Instruction { name, xml: is_set.then(|| xml::standalone(element)) });
    }
    Ok(instructions)
}

fn is_protected(name: &Name) -> bool {
    let local = name.local.as_str();
    let is_live = LIVE.contains(&local) || QUOTA.contains(&local);
    name.namespace == DAV && is_live && local != "displayname"
}

fn apply(old: &Properties, instructions: &[Instruction]) -> Properties {
    let mut all = old.parse();
    for Instruction { name, xml } in instructions {
        all.retain(|property| property.name != *name);
        all.extend(xml.clone().map(|xml| Property { name: name.clone(), xml }));
    }
    Properties::new(&all)
}

/// Builds the multistatus response, in which the instructions that match `has_status` get `status`.
/// All others get 424 (Failed Dependency).
fn report(
    dav: &Dav,
    entry: &Entry,
    instructions: &[Instruction],
    has_status: impl Fn(&Instruction) -> bool,
    status: StatusCode,
) -> Response {
    let (chosen, others): (Vec<_>, Vec<_>) = instructions.iter().partition(|it| has_status(it));

    let mut content = String::new();
    for (group, status) in [(chosen, status), (others, StatusCode::FAILED_DEPENDENCY)] {
        let names: String = group.iter().map(|it| xml::empty_element(&it.name)).collect();
        let error = match status {
            StatusCode::FORBIDDEN => "<D:error><D:cannot-modify-protected-property/></D:error>",
            _ => "",
        };
        if !names.is_empty() {
            content.push_str(&xml::propstat(&names, status, error));
        }
    }

    let end = if entry.is_folder() { "/" } else { "" };
    xml::multistatus(&xml::resource(&format!("{}{end}", dav.href()), &content))
}
