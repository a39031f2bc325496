//! Serves playlists, segments, subtitles, and thumbnails. They are public, even to pages on other
//! sites.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::Path;
use axum::response::IntoResponse;
use common::ClientInfo;
use common::objects::Download;
use futures_util::stream;
use http::HeaderMap;
use http::header::CACHE_CONTROL;
use serde::Deserialize;

use super::Shared;
use crate::app::App;
use crate::edge::BLOCK;
use crate::error::{Result, unknown};
use crate::ids::{AttemptId, VideoId};
use crate::media;
use crate::throttle::ViewerLimits;

#[derive(Deserialize)]
pub(super) struct Address {
    kbit: Option<u32>,
    id: VideoId,
    attempt: AttemptId,
    file: String,
}

pub(super) async fn send(
    app: Shared,
    viewer: ClientInfo,
    Path(Address { kbit, id, attempt, file }): Path<Address>,
    headers: HeaderMap,
) -> Result<impl IntoResponse> {
    let content_type = media::content_type(&file).ok_or_else(|| unknown("file"))?;
    let limits = app.throttle.limits(viewer.network(), kbit)?;
    if !app.edge.is_published(&id, &attempt).await? {
        return Err(unknown("video"));
    }

    let object: Arc<str> = format!("{}/{file}", id.files(&attempt)).into();
    let mut first = app.edge.block(Arc::clone(&object), 0).await?;
    if let Some(kbit) = kbit.filter(|_| file.starts_with("master")) {
        first.bytes = renditions_within(&String::from_utf8_lossy(&first.bytes), kbit).into();
        first.file_size = first.bytes.len() as u64;
    }

    let download =
        Download::new(&headers, first.file_size, content_type, Some(&attempt.to_string()));
    let range = download.range();
    let block = first.bytes.slice(range.start.min(first.bytes.len() as u64) as usize..);
    let reader = Reader { app: app.0, limits, object, range, block };
    let response = download.response(Body::from_stream(stream::try_unfold(reader, Reader::next)));

    // Forbid caching in two cases. A shared cache would serve one viewer's 412 or 416 to everybody.
    // And if the viewer has chosen a bandwidth, the browser's cache would bypass the throttling.
    let is_cacheable = kbit.is_none() && !response.status().is_client_error();
    let caching = if is_cacheable { "public, max-age=31536000, immutable" } else { "no-store" };
    Ok(([(CACHE_CONTROL, caching)], response))
}

/// Filters a master playlist to the renditions that fit into `kbit` kbit/s, but always keeps the
/// smallest rendition. Without this, Chromium would overestimate the speed of a slow connection
/// after a few small files, and stall.
fn renditions_within(playlist: &str, kbit: u32) -> String {
    const TAG: &str = "#EXT-X-STREAM-INF:BANDWIDTH=";
    let fits = |rendition: &&str| {
        let bits = rendition.split(',').next().and_then(|bits| bits.parse::<u32>().ok());
        bits.is_some_and(|bits| bits / 1000 < kbit)
    };

    let mut parts = playlist.split(TAG);
    let mut kept: Vec<_> = parts.by_ref().take(2).collect();
    kept.extend(parts.filter(fits));
    kept.join(TAG)
}

struct Reader {
    app: Arc<App>,
    limits: ViewerLimits,
    object: Arc<str>,
    /// The bytes that remain to be sent.
    range: Range<u64>,
    /// The part of the current block that has not been sent yet. It begins at `range.start`.
    block: Bytes,
}

impl Reader {
    async fn next(mut self) -> io::Result<Option<(Bytes, Self)>> {
        let Range { start, end } = self.range;
        if start == end {
            return Ok(None);
        }

        if self.block.is_empty() {
            let block = self.app.edge.block(Arc::clone(&self.object), start / BLOCK).await;
            self.block = block.map_err(io::Error::other)?.bytes.slice((start % BLOCK) as usize..);
        }

        let wanted = (end - start).min(self.block.len() as u64) as usize;
        let piece = self.block.split_to(self.limits.allow(wanted).await);
        self.range.start += piece.len() as u64;
        Ok(Some((piece, self)))
    }
}
