//! News for the other nodes. It only makes them faster, so nothing waits for Redis, and news may be lost.

use common::Error;
use common::accounts::random_token;
use common::channel::{Channel, Message};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use crate::id::Id;

const MAX_WAITING: usize = 10_000;

#[derive(Serialize, Deserialize)]
pub(crate) enum News {
    Changed(Id),
    Online(Vec<String>),
    Offline(String),
    /// A node has connected to Redis, so it knows nothing about presence.
    Connected,
}

pub(crate) struct Peers {
    channel: Option<Channel>,
    /// Separates systems that share a Redis server.
    epoch: String,
    node: String,
    waiting: Mutex<Vec<News>>,
    added: Notify,
}

impl Peers {
    pub(crate) fn new(redis: Option<&str>, epoch: &str) -> Result<Self, Error> {
        Ok(Self {
            channel: redis.map(|url| Channel::open(Some(url), "chat")).transpose()?,
            epoch: epoch.to_owned(),
            node: random_token(),
            waiting: Mutex::default(),
            added: Notify::new(),
        })
    }

    pub(crate) fn tell(&self, news: News) {
        let mut waiting = self.waiting.lock();
        if self.channel.is_some() && waiting.len() < MAX_WAITING {
            waiting.push(news);
            self.added.notify_one();
        }
    }

    /// Sends the news of this node, and passes the news of each other node to `hear`.
    pub(crate) async fn run(&self, hear: impl Fn(&str, News)) {
        let Some(channel) = &self.channel else { return };
        let listen = channel.listen(|message| {
            let Message::Text(text) = message else {
                self.tell(News::Connected);
                return hear(&self.node, News::Connected);
            };
            if let Ok((epoch, node, batch)) = serde_json::from_str::<(&str, &str, Vec<News>)>(&text)
                && epoch == self.epoch
                && node != self.node
            {
                for news in batch {
                    hear(node, news);
                }
            }
        });
        tokio::join!(listen, self.send(channel));
    }

    async fn send(&self, channel: &Channel) {
        loop {
            self.added.notified().await;
            let batch = std::mem::take(&mut *self.waiting.lock());
            // The channel logs an outage.
            let _ =
                channel.send(&serde_json::json!([self.epoch, self.node, batch]).to_string()).await;
        }
    }
}
