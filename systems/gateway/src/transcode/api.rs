//! The REST API of a gRPC server, as described by the `google.api.http` annotations in a protobuf
//! descriptor set.

use std::collections::HashSet;
use std::fs;
use std::panic::catch_unwind;

use bytes::Bytes;
use http::uri::PathAndQuery;
use http::{Method, Uri};
use prost::Message;
use prost_reflect::{
    DescriptorPool, DynamicMessage, FieldDescriptor, MessageDescriptor, MethodDescriptor,
    ServiceDescriptor, Value,
};
use tower::BoxError;

use super::fields::FieldPath;
use super::raw_body;
use super::template::Template;
use crate::config::Transcode;
use crate::config::error::InvalidOption;

const ANNOTATION: &str = "google.api.http";

/// The bindings of the selected services, the most specific one first.
#[derive(Debug)]
pub(super) struct Api {
    pub(super) types: DescriptorPool,
    pub(super) bindings: Vec<Binding>,
}

/// A mapping from an HTTP method and a path template to a gRPC method.
#[derive(Debug)]
pub(super) struct Binding {
    pub(super) rpc: MethodDescriptor,
    /// The path of the gRPC call.
    pub(super) target: Uri,
    /// The HTTP method that this binding matches, or `None` if it matches all methods.
    pub(super) method: Option<Method>,
    template: Template,
    /// The message fields that the template's variables set.
    pub(super) variables: Vec<FieldPath>,
    /// The part of the request message that is in the body, if any.
    pub(super) body: Option<Part>,
    pub(super) response_body: Part,
    /// Whether the request message can contain a `FieldMask`.
    pub(super) has_masks: bool,
}

/// The part of a message that is the body of a request or a response.
#[derive(Debug)]
pub(super) enum Part {
    Whole,
    Field(FieldDescriptor),
}

impl Part {
    /// Returns whether this part of a message is a `google.api.HttpBody`, which is passed on as raw
    /// bytes.
    pub(super) fn is_raw(&self, message: &MessageDescriptor) -> bool {
        match self {
            Self::Whole => raw_body::is_raw(message),
            Self::Field(field) => {
                !field.is_list() && field.kind().as_message().is_some_and(raw_body::is_raw)
            }
        }
    }
}

/// The binding that matches a request, and the values of the variables in its path template.
#[derive(Debug)]
pub(super) struct Match {
    pub(super) index: usize,
    pub(super) values: Vec<Vec<u8>>,
}

impl Api {
    /// Reads and checks a descriptor set. Error messages use `section` to say where `options` are
    /// in the configuration file.
    pub(super) fn load(options: &Transcode, section: &str) -> Result<Self, InvalidOption> {
        let invalid = |message| InvalidOption::new(format!("{section}.descriptor_set"), message);
        let file = options.descriptor_set.display();
        let bytes = fs::read(&options.descriptor_set)
            .map_err(|error| invalid(format!("cannot read `{file}`: {error}")))?;

        // Catch panics, because `prost-reflect` panics on some corrupt files, and reloading such a
        // file must not crash the gateway.
        let types = catch_unwind(|| read_types(&bytes)).unwrap_or(Err("it is corrupt".into()));
        let types = types.map_err(|error| {
            invalid(format!(
                "invalid descriptor set `{file}`: {error}: \
                 expected the output of `protoc --include_imports --descriptor_set_out`"
            ))
        })?;

        let services = services(&types, &options.services)
            .map_err(|message| InvalidOption::new(format!("{section}.services"), message))?;
        let bindings = bindings(&types, &services).map_err(invalid)?;
        if bindings.is_empty() {
            return Err(invalid(format!("no method in `{file}` has the option `{ANNOTATION}`")));
        }
        Ok(Self { types, bindings })
    }

    /// Returns the binding that matches a request. If there is none, the error lists the HTTP
    /// methods that the path does support.
    pub(super) fn find(&self, method: &Method, path: &str) -> Result<Match, Vec<&str>> {
        let mut allowed = Vec::new();
        let mut has_verb = false;

        for (index, binding) in self.bindings.iter().enumerate() {
            let Some(values) = binding.template.capture(path) else { continue };
            // If the path has matched a template with a verb, such as `/{name}:publish`, and only
            // the method was wrong, stop here. A template such as `/{name}` would take `:publish`
            // as part of the name.
            if has_verb && !binding.template.has_verb() {
                break;
            }
            has_verb = binding.template.has_verb();

            match &binding.method {
                Some(own) if own != method && (own, method) != (&Method::GET, &Method::HEAD) => {
                    allowed.push(own.as_str());
                }
                _ => return Ok(Match { index, values }),
            }
        }

        allowed.sort_unstable();
        allowed.dedup();
        Err(allowed)
    }
}

impl Binding {
    /// Reads a `google.api.HttpRule`.
    fn new(rpc: &MethodDescriptor, rule: &DynamicMessage) -> Result<Self, String> {
        let (method, path) = pattern(rule).ok_or("expected a pattern such as `get`")?;
        let method = (method != "*").then(|| method.to_ascii_uppercase().parse()).transpose();
        let method = method.map_err(|error| format!("{error} in `custom`"))?;

        let in_path = |error| format!("invalid path `{path}`: {error}");
        let template: Template = path.parse().map_err(in_path)?;
        let variables = template.variables().map(|name| variable(&rpc.input(), name));
        let variables = variables.collect::<Result<_, _>>().map_err(in_path)?;

        let target = format!("/{}/{}", rpc.parent_service().full_name(), rpc.name());
        let target = PathAndQuery::try_from(target).map_err(|error| error.to_string())?;
        Ok(Self {
            rpc: rpc.clone(),
            target: target.into(),
            method,
            template,
            variables,
            has_masks: has_masks(&rpc.input(), &mut HashSet::new()),
            body: part(rule, "body", &rpc.input())?,
            response_body: part(rule, "response_body", &rpc.output())?.unwrap_or(Part::Whole),
        })
    }

    /// Returns the key by which bindings are sorted for matching. Among bindings with the same
    /// template, `HEAD` comes before `GET`, because a `GET` binding also matches `HEAD` requests. A
    /// binding for all methods comes last.
    fn precedence(&self) -> impl Ord + use<'_> {
        let method = self.method.as_ref().map(Method::as_str);
        (self.template.precedence(), method.is_none(), method == Some("GET"), method)
    }
}

/// Decodes a descriptor set. The files are added one by one, so that duplicates are skipped if
/// several sets have been concatenated.
fn read_types(descriptor_set: &[u8]) -> Result<DescriptorPool, BoxError> {
    #[derive(Message)]
    struct FileDescriptorSet {
        #[prost(bytes = "bytes", repeated, tag = "1")]
        files: Vec<Bytes>,
    }

    #[derive(Message)]
    struct FileHeader {
        #[prost(string, tag = "1")]
        name: String,
        #[prost(string, tag = "12")]
        syntax: String,
    }

    // Start from the global pool, which has the well-known types that we need to print error
    // details.
    let mut types = DescriptorPool::global();
    for file in FileDescriptorSet::decode(descriptor_set)?.files {
        let FileHeader { name, syntax } = FileHeader::decode(&*file)?;
        if syntax == "editions" {
            return Err(format!(
                "`{name}` uses editions, but only proto2 and proto3 are supported"
            )
            .into());
        }
        types.decode_file_descriptor_proto(file)?;
    }
    Ok(types)
}

/// Returns the services with these names, or all if there are no names.
fn services(types: &DescriptorPool, names: &[String]) -> Result<Vec<ServiceDescriptor>, String> {
    if names.is_empty() {
        return Ok(types.services().collect());
    }

    let find = |name: &String| {
        types.get_service_by_name(name).ok_or_else(|| {
            let known: Vec<_> = types.services().map(|it| it.full_name().to_owned()).collect();
            format!("unknown service `{name}`: expected one of {known:?}")
        })
    };
    names.iter().map(find).collect()
}

fn bindings(
    types: &DescriptorPool,
    services: &[ServiceDescriptor],
) -> Result<Vec<Binding>, String> {
    let Some(annotation) = types.get_extension_by_name(ANNOTATION) else { return Ok(Vec::new()) };

    let mut bindings = Vec::new();
    for rpc in services.iter().flat_map(ServiceDescriptor::methods) {
        let options = rpc.options();
        let rule = options.extensions().find(|(extension, _)| *extension == annotation);
        let Some(rule) = rule.and_then(|(_, rule)| rule.as_message()) else { continue };

        let more = rule.get_field_by_name("additional_bindings");
        let more = more.as_deref().and_then(Value::as_list).unwrap_or_default();
        for rule in [rule].into_iter().chain(more.iter().filter_map(Value::as_message)) {
            let binding = Binding::new(&rpc, rule);
            bindings.push(binding.map_err(|error| format!("`{}`: {error}", rpc.full_name()))?);
        }
    }

    bindings.sort_by(|one, other| one.precedence().cmp(&other.precedence()));
    match bindings.windows(2).find(|pair| pair[0].precedence() == pair[1].precedence()) {
        Some([one, other]) => Err(format!(
            "`{}` and `{}` have the same HTTP method and path: \
             change one, or leave its service out of `transcode.services`",
            one.rpc.full_name(),
            other.rpc.full_name()
        )),
        _ => Ok(bindings),
    }
}

/// Returns the HTTP method and the path template of a rule.
fn pattern(rule: &DynamicMessage) -> Option<(String, String)> {
    let mut methods = ["get", "put", "post", "delete", "patch"].into_iter();
    methods.find_map(|method| Some((method.to_owned(), string(rule, method)?))).or_else(|| {
        let custom = rule.get_field_by_name("custom")?;
        Some((string(custom.as_message()?, "kind")?, string(custom.as_message()?, "path")?))
    })
}

fn variable(message: &MessageDescriptor, name: &str) -> Result<FieldPath, String> {
    let path = FieldPath::resolve(message, name);
    let path = path.ok_or_else(|| format!("`{}` has no field `{name}`", message.full_name()))?;
    if path.leaf().is_list() || path.leaf().is_map() {
        return Err(format!("`{name}` is a repeated field or a map"));
    }
    Ok(path)
}

fn has_masks(message: &MessageDescriptor, visited: &mut HashSet<String>) -> bool {
    let name = message.full_name();
    let mut kinds = message.fields().map(|field| field.kind());

    matches!(name, "google.protobuf.FieldMask" | "google.protobuf.Any")
        || visited.insert(name.to_owned())
            && kinds.any(|kind| kind.as_message().is_some_and(|it| has_masks(it, visited)))
}

/// Reads the `body` or `response_body` option of a `google.api.HttpRule`.
fn part(
    rule: &DynamicMessage,
    option: &str,
    message: &MessageDescriptor,
) -> Result<Option<Part>, String> {
    let Some(name) = string(rule, option) else { return Ok(None) };
    match message.get_field_by_name(&name) {
        Some(field) => Ok(Some(Part::Field(field))),
        None if name == "*" => Ok(Some(Part::Whole)),
        None => Err(format!("invalid `{option}`: `{}` has no field `{name}`", message.full_name())),
    }
}

/// Returns the value of a string field, or `None` if the field is missing or empty.
fn string(message: &DynamicMessage, field: &str) -> Option<String> {
    message.get_field_by_name(field)?.as_str().filter(|text| !text.is_empty()).map(str::to_owned)
}
