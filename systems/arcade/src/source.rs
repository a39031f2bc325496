//! Serves the source files that each page's header links to. They are embedded in the program, so
//! they always match the running code.

use axum::extract::Path;
use common::Problem;
use http::StatusCode;

macro_rules! embed {
    ($($path:literal,)*) => {
        &[$(($path, include_str!(concat!("../../", $path)))),*]
    };
}

/// The path of each file within `systems`, and its content.
const FILES: &[(&str, &str)] = embed![
    "chat/src/push/notify.rs",
    "chat/src/rate_limit.rs",
    "chat/src/receipts.rs",
    "feed/src/cache.rs",
    "feed/src/ranking.rs",
    "feed/src/rate_limit.rs",
    "files/src/app.rs",
    "files/src/download.rs",
    "files/src/limits.rs",
    "gateway/src/route.rs",
    "gateway/src/route/rate_limits.rs",
    "gateway/src/upstream/cluster.rs",
    "kv/src/anti_entropy.rs",
    "kv/src/record.rs",
    "kv/src/topology.rs",
    "limiter/src/api/lanes.rs",
    "limiter/src/backend.rs",
    "notify/src/failover.rs",
    "notify/src/provider.rs",
    "notify/src/rate_limit.rs",
    "shortener/src/cache.rs",
    "shortener/src/clicks.rs",
    "shortener/src/codes.rs",
    "suggest/src/index.rs",
    "suggest/src/spelling.rs",
    "suggest/src/suggestions.rs",
    "video/src/edge.rs",
    "video/src/likes.rs",
    "video/src/throttle.rs",
];

pub(crate) async fn show(Path(wanted): Path<String>) -> Result<&'static str, Problem> {
    let content = FILES.iter().find_map(|&(path, content)| (path == wanted).then_some(content));
    content.ok_or_else(|| {
        Problem::new(StatusCode::NOT_FOUND, "arcade:unknown-file", "No page links to this file.")
    })
}
