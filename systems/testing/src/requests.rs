//! Sends a request, and returns the part of the response that a test compares.

use reqwest::RequestBuilder;
use serde_json::Value;

/// Returns the status.
pub async fn status(request: RequestBuilder) -> u16 {
    request.send().await.unwrap().status().as_u16()
}

/// Returns the status and the JSON, which is `null` for any other body.
pub async fn answer(request: RequestBuilder) -> (u16, Value) {
    let response = request.send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap_or_default())
}

/// Checks that the request succeeds, and returns the JSON.
pub async fn ok(request: RequestBuilder) -> Value {
    let (status, body) = answer(request).await;
    assert!((200..300).contains(&status), "{status} {body}");
    body
}
