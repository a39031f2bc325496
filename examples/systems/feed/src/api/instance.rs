//! Tells clients what this server can do.

use std::sync::Arc;

use axum::Json;
use common::routes::{Routes, get};
use http::{HeaderMap, header::CONTENT_TYPE};
use serde_json::json;

use super::publish::{MAX_CHARACTERS, MAX_MEDIA};
use super::{caller::origin, entities::Answer};
use super::{form::MAX_UPLOAD, media::TYPES};
use crate::app::App;

pub(super) fn routes() -> Routes<Arc<App>> {
    let avatar = ([(CONTENT_TYPE, "image/png")], include_bytes!("../page/avatar.png"));
    let mut routes = Routes::new()
        .route("/api/v1/instance", get(instance))
        .route("/api/v2/instance", get(instance))
        .route("/avatar.png", get(async || avatar));
    // Clients ask for these lists when they start.
    for list in ["announcements", "custom_emojis", "filters", "followed_tags"] {
        routes = routes.route(&format!("/api/v1/{list}"), get(async || Json(json!([]))));
    }
    routes
}

/// Has the fields of both versions, which disagree only about `registrations`.
async fn instance(uri: http::Uri, headers: HeaderMap) -> Answer {
    let origin = origin(&headers)?;
    let (host, description) = (origin.rsplit('/').next(), env!("CARGO_PKG_DESCRIPTION"));
    let closed = if uri.path().contains("v1") { json!(false) } else { json!({ "enabled": false }) };
    Ok(Json(json!({
        "uri": host, "domain": host, "title": "Feed", "version": "4.2.0 (compatible; voussoir)",
        "description": description, "short_description": description, "email": "",
        "registrations": closed, "approval_required": false, "languages": ["en"], "rules": [], "urls": {},
        "configuration": {
            "statuses": { "max_characters": MAX_CHARACTERS, "max_media_attachments": MAX_MEDIA },
            "media_attachments": {
                "supported_mime_types": TYPES.map(|(name, ..)| name),
                "image_size_limit": MAX_UPLOAD, "video_size_limit": MAX_UPLOAD,
            },
        },
    })))
}
