//! Reads the configuration file. Errors quote the offending line, so that users can fix them
//! without the manual.

use std::ops::Range;
use std::path::Path;

use serde_json::{Value, json};
use toml::de::{DeTable, DeValue};

use crate::config::{Config, defaults};

/// The options that only a restart can change, not a reload.
const FIXED: &str = "listen tls.listen console.listen console.token console.hosts \
    timeouts.request_head timeouts.send timeouts.shutdown timeouts.shutdown_delay";

impl Default for Config {
    /// Returns the defaults, without upstreams.
    fn default() -> Self {
        read("gateway.toml", "").expect("valid defaults")
    }
}

/// Parses the `text` of a configuration file, and fills in the defaults.
pub(crate) fn read(file: &str, text: &str) -> Result<Config, String> {
    // Go through a JSON value. Deserializing `Config` directly with `toml` would make the compiler
    // generate the code for each section three times.
    let mut document: Value = toml::from_str(text)
        .map_err(|error| describe(file, text, error.span().unwrap_or_default(), error.message()))?;
    let own_sections = document["route"].as_array().cloned().unwrap_or_default();
    let all_routes = document["all_routes"].clone();
    defaults::add(&mut document);

    let value = |option: &str| option.split('.').fold(&document, |it, key| &it[key]).to_string();
    let fixed = FIXED.split(' ').map(|option| (option, value(option))).collect();

    let mut config: Config = serde_path_to_error::deserialize(document).map_err(|error| {
        at_option(file, text, &error.path().to_string(), &reword(&error.inner().to_string()))
    })?;

    // What a route inherits from `[all_routes]` was not decided for it, so it makes no exception.
    for (route, own) in config.routes.iter_mut().zip(&own_sections) {
        route.is_exception = own["auth"] == false || route.auth && own["scopes"] == json!([]);

        let drops_auth = all_routes["auth"] == true && !route.needs_identity();
        let drops_scopes = !all_routes["scopes"][0].is_null() && route.scopes.is_empty();
        route.overrides_all_routes = if route.auth { drops_scopes } else { drops_auth };
    }
    Ok(Config { fixed, ..config })
}

pub(crate) fn resolve_paths(config: &mut Config, directory: &Path) {
    let Config { tls, upstreams, auth, bounds, log, routes, .. } = config;
    let certificates = tls.certificates.iter_mut().flat_map(|it| [&mut it.chain, &mut it.key]);
    let issuers = upstreams.iter_mut().flat_map(|upstream| &mut upstream.issuers);
    let transcoders = routes.iter_mut().flat_map(|route| &mut route.transcode);
    let descriptor_sets = transcoders.map(|options| &mut options.descriptor_set);
    let others = auth.jwks.iter_mut().chain(&mut bounds.temp_directory);

    for path in certificates.chain(issuers).chain(descriptor_sets).chain(others) {
        *path = directory.join(&path);
    }

    if let Some(path) = log.requests.as_mut().filter(|path| *path != "-") {
        *path = directory.join(&path).display().to_string();
    }
}

/// Rewords a serde error for users, without Rust terms. If an option is misspelled, suggests the
/// right name.
fn reword(message: &str) -> String {
    let mut names = message.split('`').skip(1).step_by(2);
    if let Some(wrong) = names.next().filter(|_| message.starts_with("unknown field")) {
        let distances = names.map(|name| (strsim::damerau_levenshtein(wrong, name), name));
        return match distances.min() {
            Some((..=2, name)) => format!("unknown option `{wrong}`: did you mean `{name}`?"),
            _ => message.replacen("field", "option", 1),
        };
    }

    let Some((found, expected)) = message.rsplit_once(", expected ") else { return message.into() };
    let expected = match expected {
        "u8" => "a whole number from 0 to 255",
        "u16" | "u32" | "u64" | "usize" => "a whole number, 0 or more",
        "a nonzero u16" => "a whole number from 1 to 65535",
        "a nonzero u32" | "a nonzero usize" => "a whole number, 1 or more",
        "f64" => "a number",
        "a sequence" => "a list in [brackets]",
        other if other == "a map" || other.starts_with("struct ") => "options in {braces}",
        other => other,
    };
    format!("{found}, expected {expected}")
}

/// Formats an error that points at the option with this path, such as `upstream.1.id` or
/// `upstream[1].id`. If the file omits that option, points at the closest enclosing table.
pub(crate) fn at_option(file: &str, text: &str, path: &str, message: &str) -> String {
    let document = DeTable::parse(text).expect("valid TOML");
    let mut span = 0..0;
    let mut value = &DeValue::Table(document.get_ref().clone());
    let inherited = value.get("all_routes").and_then(|all| all.get_ref().as_table());
    let inherited = inherited.filter(|_| path.starts_with("route"));

    for step in path.split(['.', '[', ']']).filter(|step| !step.is_empty()) {
        let mut tables = value.as_table().into_iter().chain(inherited);
        if let Some((key, next)) = tables.find_map(|table| table.get_key_value(step)) {
            span = if message.starts_with("unknown option") { key.span() } else { next.span() };
            value = next.get_ref();
        } else if let Some(next) = step.parse().ok().and_then(|index: usize| value.get(index)) {
            span = next.span();
            value = next.get_ref();
        }
    }

    describe(file, text, span, message)
}

/// Formats an error `message`, followed by the line of `text` that contains `span`, with the span
/// underlined.
fn describe(file: &str, text: &str, span: Range<usize>, message: &str) -> String {
    let start = text[..span.start].rfind('\n').map_or(0, |end| end + 1);
    let row = text[..start].lines().count();
    let column = text[start..span.start].chars().count();
    let line = text[start..].lines().next().unwrap_or_default().replace('\t', " ");
    // If the span has several lines, as a whole section does, underline only the first.
    let width = text[span].lines().next().unwrap_or_default().chars().count().max(1);

    let place = format!("{file}:{}:{}", row + 1, column + 1);
    let marks = "^".repeat(width);
    format!("{message}\n  --> {place}\n  | {line}\n  | {:column$}{marks}", "")
}
