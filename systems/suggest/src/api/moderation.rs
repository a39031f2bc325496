//! The operator's commands. A command that needs a text, such as a phrase, takes it in the request
//! body, so that proxies do not log the text.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{RawQuery, Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use common::authorization::bearer;
use common::routes::{Route, Routes, get, post};
use common::{ClientInfo, Problem, disk, guard};
use http::StatusCode;
use serde_json::{Value, json};

use super::{MAX_BODY, pages};
use crate::app::App;
use crate::{db, text};

/// How many tokens a command takes from its client's rate limit. The number is high because a
/// command builds a new index or reads many rows.
const COST: u32 = 10;

/// The timeout for `/erase`, which is long because erasing a user reads all searches.
const ERASURE_TIMEOUT: Duration = Duration::from_mins(10);

type Answer = Result<Json<Value>, Problem>;

pub(super) fn routes(app: &Arc<App>) -> Routes<Arc<App>> {
    let command = |route: Route<Arc<App>>| route.cost(COST).max_body(MAX_BODY);
    let commands = Routes::new()
        .route("/phrases", command(post(list)))
        .route("/block", command(post(block)))
        .route("/unblock", command(post(unblock)))
        .route("/erase", command(post(erase)).timeout(ERASURE_TIMEOUT))
        .route("/rebuild", command(post(rebuild)))
        .route_layer(from_fn_with_state(Arc::clone(app), authorize));

    guard::same_origin(commands).route("/moderation", get(async || pages::MODERATION.clone()))
}

async fn authorize(
    app: State<Arc<App>>,
    client: ClientInfo,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let given = bearer(request.headers()).map(str::as_bytes);
    if !given.map_or(Ok(false), |given| app.api_key.verify(given, &client))? {
        let detail =
            "Send the header `Authorization: Bearer KEY`. The key is in the data directory.";
        return Err(Problem::new(StatusCode::FORBIDDEN, "suggest:wrong-key", detail));
    }

    // Let commands use the reserved disk space, because an operator must be able to block and erase
    // phrases even when the disk is almost full.
    Ok(disk::with_reserve(next.run(request)).await)
}

async fn list(app: State<Arc<App>>, part: String) -> Answer {
    let phrases = db::phrases::latest(&app.db, &text::clean(&part)).await?;
    Ok(Json(json!({ "phrases": phrases, "blocks": app.suggestions.blocklist().len() })))
}

async fn block(app: State<Arc<App>>, text: String) -> Answer {
    let [block, ..] = app.secret.blocks(not_empty(&text, "phrase")?);
    finish(&app, db::blocks::add(&app.db, block).await?).await
}

async fn unblock(app: State<Arc<App>>, text: String) -> Answer {
    let text = not_empty(&text, "phrase")?;
    let forms = app.secret.blocks(text).map(|block| block.form);

    let mut answer = finish(&app, db::blocks::remove_first(&app.db, &forms).await?).await?;
    answer["hidden"] = app.suggestions.blocklist().hides(text).into();
    Ok(answer)
}

/// Erases the phrase in the request body. With `?user`, the body is a user's cookie or IP address
/// instead, and that user's searches are erased.
async fn erase(app: State<Arc<App>>, RawQuery(kind): RawQuery, text: String) -> Answer {
    match kind.as_deref() {
        None => erase_phrase(&app, not_empty(&text, "phrase")?).await,
        Some("user") => erase_user(&app, not_empty(&text, "id or IP address")?).await,
        Some(_) => Err(invalid("Expected `/erase` or `/erase?user`.")),
    }
}

async fn erase_phrase(app: &App, phrase: &str) -> Answer {
    let mut answer = finish(app, app.erasure.erase_phrase(phrase).await?).await?;
    // With its searches gone, the phrase can only be in the new index because of the word list.
    answer["listed"] = app.suggestions.contains(phrase).into();
    Ok(answer)
}

async fn erase_user(app: &App, user: &str) -> Answer {
    let client = user.parse::<std::net::IpAddr>().map(ClientInfo::from);
    let user = client.as_ref().map_or(user, ClientInfo::network);
    finish(app, app.erasure.erase_user(user).await?).await
}

async fn rebuild(app: State<Arc<App>>) -> Answer {
    let mut tx = app.db.begin().await?;
    db::state::raise_version(&mut tx).await?;
    tx.commit().await?;

    finish(&app, false).await
}

/// Responds to a command once this node has applied it. Also empties SQLite's write-ahead log,
/// which could still contain deleted text.
async fn finish(app: &App, is_changed: bool) -> Answer {
    let caught_up = app.refresh.catch_up().await;
    db::truncate_log(&app.db).await?;

    // Show the operator why this node could not apply the command. The cause could be an invalid
    // line in the `--words` file, for example.
    caught_up.map_err(|error| {
        Problem::new(StatusCode::SERVICE_UNAVAILABLE, "suggest:incomplete", error.to_string())
    })?;
    Ok(Json(json!({ "changed": is_changed })))
}

fn not_empty<'a>(text: &'a str, noun: &str) -> Result<&'a str, Problem> {
    let text = Some(text.trim()).filter(|text| !text.is_empty());
    text.ok_or_else(|| invalid(&format!("The {noun} is empty.")))
}

fn invalid(detail: &str) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, "suggest:invalid-command", detail)
}
