//! Turns the data of an event into a title and a text for each channel.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use common::Problem;
use common::problem::invalid;
use minijinja::value::Serde;
use minijinja::{Environment, UndefinedBehavior, Value};
use serde::{Deserialize, Serialize};

use crate::delivery::Channel;
use crate::problems::check_text;

const MAX_TITLE: usize = 250;
const MAX_TEXT: usize = 4096;

static JINJA: LazyLock<Environment<'static>> = LazyLock::new(|| {
    let mut jinja = Environment::new();
    jinja.set_undefined_behavior(UndefinedBehavior::SemiStrict);
    // The data of an event can decide how long a loop runs.
    jinja.set_fuel(Some(10_000));
    jinja
});

pub(crate) type Data = serde_json::Map<String, serde_json::Value>;

/// The templates of a type, or their results. An event goes to the channels in this map.
pub(crate) type Contents = BTreeMap<Channel, Content>;

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Content {
    #[serde(default)]
    pub(crate) title: String,
    pub(crate) text: String,
}

/// Checks templates, and returns the fields that they take from the data of an event.
pub(crate) fn fields(templates: &Contents) -> Result<BTreeSet<String>, Problem> {
    let mut fields = BTreeSet::new();
    for source in templates.values().flat_map(|content| [&content.title, &content.text]) {
        check_text("template", source, MAX_TEXT)?;
        let template = JINJA.template_from_str(source);
        let template = template.map_err(|error| invalid("template", format!("Jinja ({error})")))?;
        fields.extend(template.undeclared_variables(false));
    }
    fields.remove("person");
    Ok(fields)
}

/// Fills in the templates. Refuses data with missing fields, and with fields that no template uses.
pub(crate) fn render(
    templates: &Contents,
    person: &str,
    mut data: Data,
) -> Result<Contents, Problem> {
    let fields = fields(templates)?;
    if let Some(field) = data.keys().find(|field| !fields.contains(*field)) {
        return Err(invalid(&format!("data.{field:.64}"), format!("only the fields {fields:?}")));
    }
    // Otherwise, a person would read "Your code is None".
    data.retain(|_, value| !value.is_null());
    data.insert("person".to_owned(), person.into());
    let data = Value::from(Serde(data));
    let fill = |part, source, max| {
        let text = JINJA.render_str(source, data.clone());
        let text =
            text.map_err(|error| invalid("data", format!("the fields {fields:?} ({error})")))?;
        check_text(part, &text, max).map(|()| text)
    };
    let mut contents = Contents::new();
    for (&channel, Content { title, text }) in templates {
        // The title becomes a header of a mail, so it must stay one line.
        let title = fill("title", title, MAX_TITLE)?.replace(char::is_control, " ");
        contents.insert(channel, Content { title, text: fill("text", text, MAX_TEXT)? });
    }
    Ok(contents)
}
