//! Sends playlists, segments, subtitles, and thumbnails. Everybody may get them, also the pages of other sites.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::extract::Path;
use axum::response::IntoResponse;
use common::ClientInfo;
use common::Problem;
use common::objects::Download;
use common::routes::{Routes, get};
use futures_util::stream;
use http::HeaderMap;
use http::header::{ACCESS_CONTROL_ALLOW_ORIGIN, CACHE_CONTROL};
use serde::Deserialize;

use crate::app::{App, Shared};
use crate::edge::BLOCK;
use crate::id::Id;
use crate::media;
use crate::pace::Paced;
use crate::problems::unknown;

pub(crate) fn routes() -> Routes<Arc<App>> {
    // The bandwidth is part of the path, so that it also applies to the relative addresses in a playlist.
    Routes::new()
        .route("/videos/{id}/{attempt}/{file}", get(send).transfer())
        .route("/kbit/{kbit}/videos/{id}/{attempt}/{file}", get(send).transfer())
}

#[derive(Deserialize)]
struct Address {
    kbit: Option<u32>,
    id: Id,
    attempt: Id,
    file: String,
}

async fn send(
    app: Shared,
    viewer: ClientInfo,
    Path(Address { kbit, id, attempt, file }): Path<Address>,
    headers: HeaderMap,
) -> Result<impl IntoResponse, Problem> {
    let content_type = media::content_type(&file).ok_or_else(|| unknown("file"))?;
    let paced = app.pace.admit(viewer.network().to_owned(), kbit).await?;
    if app.edge.published(&id).await? != attempt {
        return Err(unknown("video"));
    }
    let object: Arc<str> = format!("{}/{file}", id.files(&attempt)).into();
    let mut first = app.edge.block(Arc::clone(&object), 0).await?;
    if let Some(kbit) = kbit.filter(|_| file.starts_with("master")) {
        first.bytes = versions_within(&String::from_utf8_lossy(&first.bytes), kbit).into();
        first.file_size = first.bytes.len() as u64;
    }
    let download =
        Download::new(&headers, first.file_size, content_type, Some(&attempt.to_string()));
    let range = download.range();
    let block = first.bytes.slice(range.start.min(first.bytes.len() as u64) as usize..);
    let reader = Reader { app: app.0, paced, object, range, block };
    let body = Body::from_stream(stream::try_unfold(reader, Reader::next));
    // The cache of the browser would hide a chosen bandwidth from the player.
    let keep = if kbit.is_some() { "no-store" } else { "public, max-age=31536000, immutable" };
    Ok(([(CACHE_CONTROL, keep), (ACCESS_CONTROL_ALLOW_ORIGIN, "*")], download.response(body)))
}

/// Removes the versions that are too fast for a line from a main playlist, except for the smallest one. Chromium
/// overestimates a slow line after a few small files, and would stall.
fn versions_within(playlist: &str, kbit: u32) -> String {
    const VERSION: &str = "#EXT-X-STREAM-INF:BANDWIDTH=";
    let fits = |version: &str| {
        let bits = version.split(',').next().and_then(|bits| bits.parse::<u32>().ok());
        bits.is_some_and(|bits| bits / 1000 < kbit)
    };
    let parts = playlist.split(VERSION).enumerate();
    let kept: Vec<_> = parts.filter(|&(at, part)| at < 2 || fits(part)).map(|it| it.1).collect();
    kept.join(VERSION)
}

struct Reader {
    app: Arc<App>,
    paced: Paced,
    object: Arc<str>,
    /// The bytes that remain to be sent.
    range: Range<u64>,
    /// The rest of the block in which `range` starts.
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
            let block = block.map_err(|problem| io::Error::other(problem.detail))?;
            self.block = block.bytes.slice((start % BLOCK) as usize..);
        }
        let wanted = (end - start).min(self.block.len() as u64) as usize;
        let piece = self.block.split_to(self.paced.allow(wanted).await);
        self.range.start += piece.len() as u64;
        Ok(Some((piece, self)))
    }
}
