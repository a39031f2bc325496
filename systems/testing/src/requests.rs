//! Sends a request, and returns the part of the response that a test compares.

use reqwest::RequestBuilder;
use serde_json::Value;

/// Sends a request, and returns the response's status.
pub async fn status(request: RequestBuilder) -> u16 {
    request.send().await.unwrap().status().as_u16()
}

/// Sends a request, and returns the response's status and JSON body. A body that is not JSON
/// becomes `null`.
pub async fn answer(request: RequestBuilder) -> (u16, Value) {
    let response = request.send().await.unwrap();
    (response.status().as_u16(), response.json().await.unwrap_or_default())
}

/// Sends a request, checks that its status is 2xx, and returns the JSON body.
pub async fn ok(request: RequestBuilder) -> Value {
    let (status, body) = answer(request).await;
    assert!((200..300).contains(&status), "{status} {body}");
    body
}
