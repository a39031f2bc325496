//! Messages that can wait are collected into one mail.
//!
//! A digest is an ordinary delivery whose job is due later. Until then, it is *open*, and other
//! deliveries can join it. Its text is written just before it is sent, so it leaves out messages
//! that the user has opted out of in the meantime.

use std::collections::HashSet;
use std::time::Duration;

use common::db::{Db, DbError, Tx};
use common::jobs::{self, Attempt};
use common::time::now;

use crate::db;
use crate::delivery::{Channel, Delivery, EventId, Priority};
use crate::shares::NOTIFY;
use crate::templates::EventType;
use crate::user::{Mode, UserName};

/// The maximum number of messages in a digest. Further messages go into a new one.
const MAX_SIZE: u32 = 100;

/// Moves a delivery into its recipient's open digest. If there is none, starts a new digest that is
/// due after `delay`.
pub(crate) async fn join(
    db: &Db,
    attempt: &Attempt,
    delivery: &Delivery,
    delay: Duration,
) -> Result<(), DbError> {
    let user = &delivery.recipient;
    let new = empty_digest(user);

    let mut tx = db.begin().await?;
    attempt.finish(&mut tx).await?;

    let (digest, size) = db::digests::grow(&mut tx, user, &new.id).await?;
    if size == 1 {
        let job = new.job(NOTIFY).delay(delay);
        jobs::enqueue_with(&mut tx, vec![job], db::deliveries::insert(&[new], None, None)).await?;
    } else if size == MAX_SIZE {
        tx.execute(db::digests::close(user, &digest)).await?;
    }

    db::digests::add_member(&mut tx, &digest, &delivery.id).await?;
    tx.commit().await
}

/// Closes a digest and writes its text. Returns false if all of its messages have expired or the
/// user has opted out of them.
pub(crate) async fn write(db: &Db, digest: &mut Delivery) -> Result<bool, DbError> {
    db.execute(db::digests::close(&digest.recipient, &digest.id)).await?;

    let members = db::deliveries::members(db, &digest.id).await?;
    let wanted = members.iter().filter(|member| member.mode != Mode::Off && !member.is_expired);

    // An event can be in the digest once for each of its channels. List the event only once, unless
    // its text differs between the channels.
    let mut seen = HashSet::new();
    let lines =
        wanted.map(|member| (member.delivery.id.event(), line(&member.delivery, digest.channel)));
    let lines: Vec<_> = lines.filter(|it| seen.insert(it.clone())).map(|(_, line)| line).collect();

    digest.text = lines.concat();
    digest.title = match lines.len() {
        1 => "Your digest: 1 message".to_owned(),
        count => format!("Your digest: {count} messages"),
    };
    db::digests::set_content(db, digest).await?;
    Ok(!lines.is_empty())
}

pub(crate) fn is_mail(delivery: &Delivery) -> bool {
    delivery.kind.is_digest() && delivery.channel == Channel::Mail
}

/// Moves the messages from the digest `mail`, which cannot be mailed, into a new in-app digest,
/// because the user still wants them.
pub(crate) async fn move_to_app(tx: &mut Tx, mail: &Delivery) -> Result<(), DbError> {
    let id = mail.id.event().on(Channel::App);
    if db::digests::move_members(tx, &mail.id, &id).await? == 0 {
        return Ok(());
    }

    let digest = Delivery { id, channel: Channel::App, ..empty_digest(&mail.recipient) };
    let job = digest.job(NOTIFY);
    jobs::enqueue_with(tx, vec![job], db::deliveries::insert(&[digest], None, None)).await
}

fn empty_digest(user: &UserName) -> Delivery {
    Delivery {
        id: EventId::generate().on(Channel::Mail),
        channel: Channel::Mail,
        recipient: user.clone(),
        kind: EventType::digest(),
        priority: Priority::NORMAL,
        title: "Your digest".to_owned(),
        text: String::new(),
        tags: Vec::new(),
        at: now(),
        trace: None,
    }
}

fn line(Delivery { channel, title, text, .. }: &Delivery, digest: Channel) -> String {
    if channel.is_private() && !digest.is_private() {
        format!("* A message for the channel {}, which the app does not show.\n", channel.name())
    } else if title.is_empty() {
        format!("* {text}\n")
    } else {
        format!("* {title}: {text}\n")
    }
}
