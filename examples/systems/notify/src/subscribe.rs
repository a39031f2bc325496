//! Streams of in-app messages in the protocol of ntfy. Old and new messages both come from the table, by
//! their numbers. So a reader misses nothing, and a slow reader needs no buffer.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use common::Problem;
use common::accounts::{Account, is_name};
use common::broadcast::Watch;
use common::problem::{invalid, too_many};
use common::store::StoreError;
use common::time::{millis, now};
use futures_util::stream::{self, StreamExt};
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use serde_json::{Value, json};
use tokio::time::{Instant, timeout_at};
use voussoir::breaker::BulkheadPermit;

use crate::app::{App, MAX_STREAMS, Shared};
use crate::delivery::{Channel, new_event_id};
use crate::ntfy::{Message, Parameters};
use crate::problems::unknown;
use crate::tables::{deliveries, inbox};

/// The time after which a stream notices the messages of other nodes, if no Redis connects them.
const POLL: Duration = Duration::from_secs(1);

/// The time without a message until a sign of life, which keeps proxies from closing the stream.
const KEEPALIVE: Duration = Duration::from_secs(25);

struct Reader {
    app: Arc<App>,
    topic: String,
    /// The number of the last message that was sent.
    seq: i64,
    is_poll: bool,
    is_sse: bool,
    added: Watch<String>,
    _permit: BulkheadPermit,
}

pub(crate) async fn stream(
    State(app): Shared,
    account: Account,
    Path((topic, format)): Path<(String, String)>,
    parameters: Parameters,
) -> Result<Response, Problem> {
    app.authorize_reader(&account, &topic).await?;
    let (is_sse, content_type) = match format.as_str() {
        "json" => (false, "application/x-ndjson; charset=utf-8"),
        "sse" => (true, "text/event-stream"),
        _ => return Err(unknown("format", &format)),
    };
    let is_poll = matches!(parameters.get(&["poll", "po"]).as_deref(), Some("1" | "yes" | "true"));
    let since = parameters.get(&["last-event-id", "since", "si"]);
    let since = since.as_deref().unwrap_or(if is_poll { "all" } else { "none" });
    let seq = first_seq(&app, &topic, since).await?;
    let added = app.added.watch(topic.clone());
    let full = |_| too_many(&format!("streams (a person can have {MAX_STREAMS})"), 1);
    let permit = app.streams.for_key(&topic).try_acquire().map_err(full)?;
    let reader =
        Reader { app: Arc::clone(&app), topic, seq, is_poll, is_sse, added, _permit: permit };

    let open = (!is_poll).then(|| Ok(reader.signal("open")));
    let messages = stream::try_unfold(reader, |mut reader| async move {
        reader.next().await.map(|lines| lines.map(|lines| (lines, reader)))
    });
    let end = async move {
        tokio::select! {
            // A poll that ends early would look complete.
            () = app.shutdown.draining.cancelled(), if !is_poll => {}
            () = app.accounts.revoked(&account) => {}
        }
    };
    let body = Body::from_stream(stream::iter(open).chain(messages).take_until(end));
    Ok(([(CONTENT_TYPE, content_type), (CACHE_CONTROL, "no-store")], body).into_response())
}

/// Returns the number after which a stream starts.
async fn first_seq(App { store, .. }: &App, topic: &str, since: &str) -> Result<i64, Problem> {
    let ago = || voussoir::duration::parse(since).ok().map(|ago| now() - millis(ago));
    let time = since.parse::<i64>().ok().map(|seconds| seconds.saturating_mul(1000)).or_else(ago);
    Ok(match (since, time) {
        (_, Some(time)) => inbox::seq_before(store, topic, time).await?,
        ("all", _) => 0,
        ("none", _) => inbox::last_seq(store, topic).await?,
        ("latest", _) => inbox::last_seq(store, topic).await? - 1,
        (id, _) if id.len() == 32 && is_name(id) => {
            let record = deliveries::find(store, &Channel::App.delivery_id(id)).await?;
            // After a backup was restored, the id can be unknown. Repeats are better than gaps.
            record.filter(|it| it.delivery.person == topic).and_then(|it| it.seq).unwrap_or(0)
        }
        _ => return Err(invalid("since", "an id, seconds since 1970, a duration, all, or latest")),
    })
}

impl Reader {
    /// Waits for the next lines. Returns `None` at the end of a poll.
    async fn next(&mut self) -> Result<Option<String>, StoreError> {
        let must_poll = self.app.store.pick(false, self.app.options.service.redis.is_none());
        let keepalive = Instant::now() + KEEPALIVE;

        while Instant::now() < keepalive {
            let records = inbox::after(&self.app.store, &self.topic, self.seq).await?;
            if let Some(seq) = records.last().and_then(|last| last.seq) {
                self.seq = seq;
                let messages = records.into_iter().map(|record| Message::from(record.delivery));
                return Ok(Some(messages.map(|it| self.line("id", &it.id, &json!(it))).collect()));
            }
            if self.is_poll {
                return Ok(None);
            }
            let next_read = if must_poll { Instant::now() + POLL } else { keepalive };
            let _ = timeout_at(next_read, self.added.changed()).await;
        }
        Ok(Some(self.signal("keepalive")))
    }

    fn signal(&self, event: &str) -> String {
        let (id, time) = (new_event_id(), now() / 1000);
        self.line(
            "event",
            event,
            &json!({ "id": id, "time": time, "event": event, "topic": self.topic }),
        )
    }

    /// Returns a line of JSON, or a server-sent event with one more field.
    fn line(&self, field: &str, value: &str, data: &Value) -> String {
        if self.is_sse {
            format!("{field}: {value}\ndata: {data}\n\n")
        } else {
            format!("{data}\n")
        }
    }
}
