//! The commands that need no subscription.

use common::Problem;
use common::problem::invalid;
use http::StatusCode;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::app::App;
use crate::history::publications;
use crate::id::Id;
use crate::message::{self, Draft};
use crate::protocol::{Channel, Command, Position};
use crate::tables::members;

const MAX_HISTORY: i64 = 100;

pub(super) type Answer = Result<Value, Problem>;

#[derive(Deserialize)]
pub(super) struct Target {
    pub(super) channel: Channel,
}

#[derive(Deserialize)]
struct Publish {
    channel: Channel,
    data: Draft,
}

#[derive(Deserialize)]
struct History {
    channel: Channel,
    #[serde(default)]
    limit: i64,
    since: Option<Position>,
    #[serde(default)]
    reverse: bool,
}

#[derive(Deserialize)]
#[serde(tag = "method", content = "data", rename_all = "lowercase")]
enum Rpc {
    Read { channel: Channel, offset: i64 },
}

pub(super) async fn run(app: &App, person: &str, command: &Command) -> Answer {
    match command.method.as_str() {
        "publish" => publish(app, person, command.parameters()?).await,
        "history" => history(app, person, command.parameters()?).await,
        "presence" => Ok(json!({ "presence": online(app, person, command.parameters()?).await? })),
        "presence_stats" => {
            let people = online(app, person, command.parameters()?).await?.len();
            Ok(json!({ "num_clients": people, "num_users": people }))
        }
        "rpc" => read(app, person, command.parameters()?).await,
        method => {
            let detail = format!("The command `{method:.40}` is not supported.");
            Err(Problem::new(StatusCode::METHOD_NOT_ALLOWED, "chat:unknown-command", detail))
        }
    }
}

async fn publish(app: &App, person: &str, Publish { channel, data }: Publish) -> Answer {
    let offset = message::publish(app, conversation(channel)?, person, data).await?;
    // Accepted messages have their own limit, which the operator may set higher.
    app.limits.commands.refund(person, 1);
    Ok(json!({ "offset": offset }))
}

async fn history(
    app: &App,
    person: &str,
    History { channel, limit, since, reverse }: History,
) -> Answer {
    let (App { store, epoch, .. }, id) = (app, conversation(channel)?);
    let last = members::check(store, &id, person).await?.last_seq;
    let limit = match limit {
        -1 => MAX_HISTORY,
        0..=MAX_HISTORY => limit,
        _ => return Err(invalid("limit", format!("at most {MAX_HISTORY}"))),
    };
    let gone = || {
        Problem::new(
            StatusCode::GONE,
            "chat:unknown-position",
            "The position `since` does not exist.",
        )
    };
    let numbers = match (since, reverse) {
        (None, false) => 1..=limit.min(last),
        (None, true) => last - limit + 1..=last,
        (Some(since), false) => {
            let since = since.offset_in(epoch, last).ok_or_else(gone)?;
            since + 1..=last.min(since + limit)
        }
        (Some(since), true) => {
            let end = since.offset_in(epoch, last + 1).ok_or_else(gone)? - 1;
            end - limit + 1..=end
        }
    };
    let mut publications = publications(store, &id, numbers).await?;
    if reverse {
        publications.reverse();
    }
    Ok(json!({ "publications": publications, "epoch": epoch, "offset": last }))
}

async fn online(
    app: &App,
    person: &str,
    Target { channel }: Target,
) -> Result<serde_json::Map<String, Value>, Problem> {
    members::check(&app.store, channel.id(), person).await?;
    let members = members::visible_to(&app.store, channel.id(), person).await?;
    let online = members.iter().filter(|name| app.presence.is_online(name));
    Ok(online.map(|name| (name.clone(), json!({ "client": name, "user": name }))).collect())
}

async fn read(app: &App, person: &str, Rpc::Read { channel, offset }: Rpc) -> Answer {
    let membership = members::check(&app.store, channel.id(), person).await?;
    if !(0..=membership.last_seq).contains(&offset) {
        return Err(invalid("offset", format!("0 to {}", membership.last_seq)));
    }
    if offset > membership.progress.read {
        let _permit = app.write_permit(channel.id()).await?;
        members::set_read(&app.store, channel.id(), person, offset).await?;
        app.hub.changed(channel.id());
    }
    Ok(json!({ "data": {} }))
}

fn conversation(channel: Channel) -> Result<Id, Problem> {
    match channel {
        Channel::Chat(id) => Ok(id),
        Channel::Receipts(_) => Err(invalid("channel", "chat:ID")),
    }
}
