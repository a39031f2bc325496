//! Formats errors as `google.rpc.Status` in JSON. gRPC status codes map to HTTP statuses as
//! specified in `google/rpc/code.proto`.

use base64::Engine;
use base64::prelude::{BASE64_STANDARD, BASE64_STANDARD_NO_PAD};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, RETRY_AFTER, WWW_AUTHENTICATE};
use http::{HeaderMap, HeaderValue, Response, StatusCode};
use percent_encoding::percent_decode;
use prost::Message;
use prost_reflect::prost_types::Any;
use prost_reflect::{DescriptorPool, DynamicMessage};
use serde::Serialize;
use serde_json::{Value, json};
use voussoir::tower::{Classify, DefaultClassifier};

use super::json::{InvalidField, Printer};
use crate::protocol::grpc::{self, code};
use crate::protocol::problem::Problem;

pub(super) const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The reason why a call has failed. `write` also stores the `Status` in the error response's
/// extensions, for code that inspects the response later.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Status {
    pub(crate) code: u8,
    pub(crate) message: String,
    details: Vec<Value>,
    /// The cause of an error in the gateway itself, or `None` if the status comes from the gRPC
    /// server.
    #[serde(skip)]
    pub(crate) problem: Option<Problem>,
    /// The seconds that the server asks the client to wait.
    #[serde(skip)]
    retry_after: Option<u64>,
}

/// A `google.rpc.Status` with only its `details` field. We do not decode the code and the message,
/// because they also arrive in `grpc-status` and `grpc-message`.
#[derive(Message)]
struct Details {
    #[prost(message, repeated, tag = "3")]
    details: Vec<Any>,
}

impl Status {
    /// Creates the status for one of the gateway's own errors. `problem` determines the HTTP
    /// status.
    pub(super) fn new(problem: Problem, code: u8, message: impl Into<String>) -> Self {
        let message = message.into();
        Self { code, message, details: Vec::new(), problem: Some(problem), retry_after: None }
    }

    /// Creates the error for a response that the gateway cannot translate.
    pub(super) fn bad_response(code: u8, reason: impl std::fmt::Display) -> Self {
        let message = format!("The server's response cannot be translated: {reason}.");
        Self::new(Problem::BadResponse, code, message)
    }

    /// Returns the error that a server reports in its trailers, or `Ok` if the call has succeeded.
    pub(super) fn check(
        trailers: &HeaderMap,
        types: &DescriptorPool,
        printer: &Printer,
    ) -> Result<(), Self> {
        let code = match grpc::status(trailers) {
            Some(code::OK) => return Ok(()),
            Some(code) => code,
            None => return Err(Self::bad_response(code::INTERNAL, "it has no `grpc-status`")),
        };

        let header = |name| trailers.get(name).map_or(&[][..], HeaderValue::as_bytes);
        let message = percent_decode(header("grpc-message")).decode_utf8_lossy().into_owned();

        // Servers send this Base64 with or without padding, so strip any padding before decoding.
        let details = header("grpc-status-details-bin").split(|&byte| byte == b'=').next();
        let details = details.and_then(|text| BASE64_STANDARD_NO_PAD.decode(text).ok());
        let details = details.and_then(|bytes| Details::decode(&*bytes).ok()).unwrap_or_default();
        let details = details.details.iter().map(|any| detail(any, types, printer)).collect();

        let wait = DefaultClassifier.retry_after(StatusCode::OK, trailers);
        let retry_after =
            wait.map(|it| it.as_secs().saturating_add((it.subsec_nanos() > 0).into()));
        Err(Self { code, message, details, problem: None, retry_after })
    }

    /// Turns `response` into this error, by replacing its status, content type, and body. Its other
    /// headers stay.
    pub(crate) fn write<B: From<Bytes>>(self, response: &mut Response<B>) {
        let status = self.problem.map_or_else(|| http_status(self.code), Problem::status);
        *response.status_mut() = status;
        *response.body_mut() = Bytes::from(self.to_json()).into();

        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, JSON);
        if matches!(status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            headers.entry(RETRY_AFTER).or_insert(self.retry_after.unwrap_or(1).into());
        }
        if status == StatusCode::UNAUTHORIZED {
            headers.entry(WWW_AUTHENTICATE).or_insert(HeaderValue::from_static("Bearer"));
        }
        response.extensions_mut().insert(self);
    }

    pub(super) fn into_response<B: From<Bytes>>(self) -> Response<B> {
        let mut response = Response::new(Bytes::new().into());
        self.write(&mut response);
        response
    }

    pub(super) fn to_json(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("strings, numbers, and JSON")
    }
}

impl From<Problem> for Status {
    fn from(problem: Problem) -> Self {
        // `code_of` maps an unknown path to `UNIMPLEMENTED`, as gRPC clients expect. A REST client
        // expects `NOT_FOUND`.
        let code =
            if problem == Problem::NoRoute { code::NOT_FOUND } else { grpc::code_of(problem) };
        Self::new(problem, code, problem.to_string())
    }
}

impl From<InvalidField> for Status {
    fn from(InvalidField { field, reason }: InvalidField) -> Self {
        let problem = Problem::BadRequest("The request does not fit the message of its method.");
        if field.is_empty() {
            return Self::new(problem, code::INVALID_ARGUMENT, format!("invalid body: {reason}"));
        }

        let message = format!("invalid field `{field}`: {reason}");
        let violation = json!({
            "@type": "type.googleapis.com/google.rpc.BadRequest",
            "fieldViolations": [{ "field": field, "description": reason }],
        });
        Self { details: vec![violation], ..Self::new(problem, code::INVALID_ARGUMENT, message) }
    }
}

/// Converts an error detail to JSON. If the descriptor set lacks the detail's type, the client gets
/// the raw bytes in Base64.
fn detail(any: &Any, types: &DescriptorPool, printer: &Printer) -> Value {
    let known = || {
        let mut message = DynamicMessage::new(types.get_message_by_name("google.protobuf.Any")?);
        message.transcode_from(any).ok()?;
        serde_json::from_slice(&printer.message(&message).ok()?).ok()
    };
    known().unwrap_or_else(
        || json!({ "@type": any.type_url, "value": BASE64_STANDARD.encode(&any.value) }),
    )
}

fn http_status(code: u8) -> StatusCode {
    let status = match code {
        code::CANCELLED => 499,
        code::INVALID_ARGUMENT | code::FAILED_PRECONDITION | code::OUT_OF_RANGE => 400,
        code::DEADLINE_EXCEEDED => 504,
        code::NOT_FOUND => 404,
        code::ALREADY_EXISTS | code::ABORTED => 409,
        code::PERMISSION_DENIED => 403,
        code::RESOURCE_EXHAUSTED => 429,
        code::UNIMPLEMENTED => 501,
        code::UNAVAILABLE => 503,
        code::UNAUTHENTICATED => 401,
        _ => 500,
    };
    StatusCode::from_u16(status).expect("three digits")
}
