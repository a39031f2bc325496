//! The commands of the operator. The body of a request contains the text, so that proxies do not log it.

use std::sync::Arc;

use axum::Json;
use axum::extract::{RawQuery, Request, State};
use axum::middleware::map_request_with_state;
use common::routes::{Routes, get, post};
use common::{Page, Problem, guard};
use http::StatusCode;
use serde_json::{Value, json};

use crate::app::App;
use crate::blocks::{self, Block};
use crate::tables::{commands, phrases};
use crate::text;

type Answer = Result<Json<Value>, Problem>;

pub(crate) fn routes(app: &Arc<App>) -> Routes<Arc<App>> {
    let (style, body) = (include_str!("page/moderation.css"), include_str!("page/moderation.html"));
    let page = Page::new("Moderation", style, body, include_str!("page/moderation.js"));
    let commands = Routes::new()
        .route("/phrases", post(list))
        .route("/block", post(block))
        .route("/unblock", post(unblock))
        .route("/erase", post(erase))
        .route("/rebuild", post(rebuild))
        .route_layer(map_request_with_state(Arc::clone(app), authorize));
    guard::same_origin(commands).route("/moderation", get(async || page))
}

async fn authorize(app: State<Arc<App>>, request: Request) -> Result<Request, Problem> {
    let detail = "Send the header `Authorization: Bearer KEY`. The key is in the data folder.";
    let refusal = || Problem::new(StatusCode::FORBIDDEN, "suggest:wrong-key", detail);
    app.key.allows(request.headers()).then_some(request).ok_or_else(refusal)
}

async fn list(app: State<Arc<App>>, part: String) -> Answer {
    let phrases = phrases::latest(&app.store, &text::clean(&part)).await.map_err(incomplete)?;
    Ok(Json(json!({ "phrases": phrases, "blocks": app.suggestions.blocks().len() })))
}

async fn block(app: State<Arc<App>>, text: String) -> Answer {
    finish(&app, commands::block(&app.store, check(&app, &text)?).await?).await
}

async fn unblock(app: State<Arc<App>>, text: String) -> Answer {
    finish(&app, commands::unblock(&app.store, check(&app, &text)?).await?).await
}

/// Erases a phrase. With `?person`, erases the searches of a cookie or an address.
async fn erase(app: State<Arc<App>>, RawQuery(kind): RawQuery, text: String) -> Answer {
    let (form, text) = (check(&app, &text)?, text.trim());
    let changed = match kind.as_deref() {
        None => commands::erase_phrase(&app.store, app.key.hash(&text::clean(text)), form).await?,
        Some("person") => {
            let network = text.parse().map(|address| app.clients.network(address).to_string());
            let person = |phrase| app.key.person(network.as_deref().unwrap_or(text), phrase);
            commands::erase_person(&app.store, person, app.options.min_people.into()).await?
        }
        Some(_) => return Err(invalid("Expected `/erase` or `/erase?person`.")),
    };
    finish(&app, changed).await
}

async fn rebuild(app: State<Arc<App>>) -> Answer {
    finish(&app, commands::run(&app.store, Vec::new()).await?).await
}

/// Answers a command when this node follows it.
async fn finish(app: &App, changed: u64) -> Answer {
    app.update_index().await.map_err(incomplete)?;
    commands::clear_log(&app.store).await.map_err(incomplete)?;
    Ok(Json(json!({ "changed": changed > 0 })))
}

fn check(app: &App, text: &str) -> Result<Block, Problem> {
    if text.trim().is_empty() {
        return Err(invalid("The body is empty: expected a text."));
    }
    Ok(blocks::block(&app.key, text))
}

fn invalid(detail: &str) -> Problem {
    Problem::new(StatusCode::BAD_REQUEST, "suggest:invalid-command", detail)
}

/// Tells the operator the cause of a failure, such as an invalid line in the list of phrases.
fn incomplete(error: impl std::fmt::Display) -> Problem {
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "suggest:incomplete", format!("{error}"))
}
