//! The page with the player. Its files are in the `web` directory.

use axum::Json;
use common::{Page, accounts};
use serde_json::{Value, json};

use super::Shared;
use crate::{ffmpeg, throttle};

pub(super) fn page() -> Page {
    let script = concat!(
        include_str!("../../web/common.js"),
        include_str!("../../web/player.js"),
        include_str!("../../web/graph.js"),
        include_str!("../../web/watch.js"),
        include_str!("../../web/upload.js"),
        include_str!("../../web/page.js")
    );
    let style = include_str!("../../web/style.css");
    let body = include_str!("../../web/page.html");

    Page::new("Video", style, body, script).with_head(accounts::SIGN_IN).with_primitives(&[
        ("Cache", "video/src/edge.rs"),
        ("TokenBucket", "video/src/throttle.rs"),
        ("WriteBehind", "video/src/likes.rs"),
    ])
}

pub(super) async fn status(app: Shared) -> Json<Value> {
    Json(json!({
        "needs_ffmpeg": app.options.workers > 0 && !ffmpeg::is_installed(),
        "bandwidths": throttle::CHOICES,
        "object_reads": app.edge.reads(),
    }))
}
