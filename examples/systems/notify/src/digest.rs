//! Collects messages that can wait, and writes them into one mail.

use std::collections::HashSet;

use common::Error;
use common::jobs::Attempt;
use common::time::now;

use crate::app::App;
use crate::delivery::{Channel, DIGEST, Delivery, Mode, NORMAL, new_event_id};
use crate::tables::digests;

/// Moves a delivery into the next digest of its person.
pub(crate) async fn join(
    app: &App,
    job: Attempt,
    Delivery { id, person, .. }: Delivery,
) -> Result<(), Error> {
    let new = Delivery {
        id: Channel::Mail.delivery_id(&new_event_id()),
        channel: Channel::Mail,
        person,
        kind: DIGEST.to_owned(),
        priority: NORMAL,
        title: "Your digest".to_owned(),
        text: String::new(),
        tags: Vec::new(),
        at: now(),
        trace: None,
    };
    let due = now() + app.options.digest_millis();
    Ok(digests::join(&app.store, job, id, new, due).await?)
}

/// Closes a digest and writes its text. Returns false if the person has opted out of all its messages.
pub(crate) async fn write(app: &App, digest: &mut Delivery) -> Result<bool, Error> {
    let records = digests::close(&app.store, digest).await?.into_iter();
    let wanted = records.filter(|record| record.mode != Mode::Off);
    let mut messages: Vec<_> = wanted.map(|record| record.delivery).collect();
    // An event can join through several channels, and their texts may differ.
    let mut seen = HashSet::new();
    messages.retain(|it| seen.insert((it.event().to_owned(), it.title.clone(), it.text.clone())));
    let line = |Delivery { title, text, .. }: &Delivery| match title.as_str() {
        "" => format!("* {text}\n"),
        _ => format!("* {title}: {text}\n"),
    };
    digest.text = messages.iter().map(line).collect();
    digest.title = match messages.len() {
        1 => "Your digest: 1 message".to_owned(),
        count => format!("Your digest: {count} messages"),
    };
    digests::set_content(&app.store, digest).await?;
    Ok(!messages.is_empty())
}
