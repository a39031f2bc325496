//! Renders the data of an event as a title and a body for each channel.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use common::accounts::is_name;
use common::db;
use common::problem::invalid;
use minijinja::value::Serde;
use minijinja::{Environment, Template, UndefinedBehavior, Value};
use serde::{Deserialize, Serialize};

use crate::delivery::Channel;
use crate::error::{Result, check_text};
use crate::user::UserName;

const MAX_TITLE: usize = 250;
const MAX_TEXT: usize = 4096;

/// The name of the template variable that holds the recipient's name. Every template can use it.
const RECIPIENT: &str = "person";

static JINJA: LazyLock<Environment<'static>> = LazyLock::new(|| {
    let mut jinja = Environment::new();
    jinja.set_undefined_behavior(UndefinedBehavior::SemiStrict);
    // Limit the work of rendering, because the data of an event can control how long a loop runs.
    jinja.set_fuel(Some(10_000));
    jinja
});

/// The name of a set of templates, such as `shipped`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct EventType(String);
db::newtype!(EventType(String));

impl EventType {
    /// Parses the name of an event type. Returns `None` if the name is not valid.
    pub(crate) fn parse(name: &str) -> Option<Self> {
        is_name(name).then(|| Self(name.to_owned()))
    }

    /// Returns the event type for messages that are published through the ntfy API, where the
    /// sender chooses the whole text.
    pub(crate) fn message() -> Self {
        Self("message".to_owned())
    }

    /// Returns the event type for digests, which bundle several deliveries into one. This type has
    /// no templates.
    pub(crate) fn digest() -> Self {
        Self("digest".to_owned())
    }

    pub(crate) fn is_digest(&self) -> bool {
        *self == Self::digest()
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

pub(crate) type Data = serde_json::Map<String, serde_json::Value>;

/// The templates of an event type, by channel. An event is sent only on the channels in this map.
pub(crate) type Templates = BTreeMap<Channel, Content>;

/// A title and a text, either as a template or after rendering.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Content {
    #[serde(default)]
    pub(crate) title: String,
    pub(crate) text: String,
}

/// Checks the length and the syntax of templates.
pub(crate) fn check(templates: &Templates) -> Result<()> {
    templates.values().try_for_each(|template| compile(template).map(drop))
}

/// Renders templates. Rejects data that lacks a field that a template needs, or that has a field
/// that no template uses.
pub(crate) fn render<'a>(
    templates: impl Iterator<Item = &'a Content>,
    recipient: &UserName,
    data: &Data,
) -> Result<Vec<Content>> {
    let compiled: Vec<_> = templates.map(compile).collect::<Result<_>>()?;

    let parts = compiled.iter().flatten();
    let mut fields: BTreeSet<_> = parts.flat_map(|part| part.undeclared_variables(false)).collect();
    fields.remove(RECIPIENT);
    if let Some(field) = data.keys().find(|field| !fields.contains(*field)) {
        return Err(invalid(&format!("data.{field:.64}"), format!("only the fields {fields:?}")));
    }

    // Treat `null` as a missing field. Otherwise, a user could get a message such as "Your code is
    // None".
    let mut data = data.clone();
    data.retain(|_, value| !value.is_null());
    data.insert(RECIPIENT.to_owned(), recipient.as_str().into());
    let data = Value::from(Serde(data));

    let fill = |name, template: &Template<'_, '_>, max_bytes| {
        let text = template.render(data.clone());
        let text =
            text.map_err(|error| invalid("data", format!("the fields {fields:?} ({error})")))?;
        check_text(name, &text, max_bytes).map(|()| text)
    };

    let mut contents = Vec::new();
    for [title, text] in &compiled {
        // Replace control characters, because the title becomes a mail header and must stay on one
        // line.
        let title = fill("title", title, MAX_TITLE)?.replace(char::is_control, " ");
        contents.push(Content { title, text: fill("text", text, MAX_TEXT)? });
    }
    Ok(contents)
}

fn compile(Content { title, text }: &Content) -> Result<[Template<'_, '_>; 2]> {
    Ok([compile_part(title)?, compile_part(text)?])
}

fn compile_part(source: &str) -> Result<Template<'_, '_>> {
    check_text("template", source, MAX_TEXT)?;
    JINJA.template_from_str(source).map_err(|error| invalid("template", format!("Jinja ({error})")))
}
