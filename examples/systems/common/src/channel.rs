//! Messages to all nodes of a system, through Redis. Without Redis, the node only hears itself.
//!
//! A message reaches each node that is connected, and nobody else. So use messages to say that something
//! in the database has changed, and [`Message::Missed`] to look at everything again.
//!
//! A node starts and works while Redis is down, and connects later.

#[cfg(feature = "redis")]
mod link;

use tokio::sync::broadcast;

use crate::Error;

/// The number of messages that a node without Redis may be behind before it misses some.
const BUFFER: usize = 64;

/// A message that a node receives.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A node, possibly this one, has sent this text.
    Text(String),
    /// The connection is new, so messages may have been lost.
    Missed,
}

/// A channel between the nodes of a system. Cloning is cheap.
#[derive(Clone, Debug)]
pub struct Channel {
    /// The messages that do not go through Redis.
    own: broadcast::Sender<String>,
    #[cfg(feature = "redis")]
    link: Option<link::Link>,
}

impl Channel {
    /// Creates a channel through Redis, or only to this node if `url` is `None`. Does not wait for Redis.
    ///
    /// # Errors
    ///
    /// Returns an error if the URL is invalid, or if this program was built without the feature `redis`.
    pub fn open(url: Option<&str>, name: &'static str) -> Result<Self, Error> {
        if url.is_some() && cfg!(not(feature = "redis")) {
            return Err(format!("{name} cannot use Redis: build with `--features redis`").into());
        }
        #[cfg(feature = "redis")]
        let link = url.map(|url| link::Link::new(url, name)).transpose();
        Ok(Self {
            own: broadcast::Sender::new(BUFFER),
            // Without the URL, which may contain a password.
            #[cfg(feature = "redis")]
            link: link.map_err(|error| format!("invalid URL of Redis: {error}"))?,
        })
    }

    /// Sends a text to all nodes, including this one. After a failure, a node may receive it twice.
    ///
    /// # Errors
    ///
    /// Returns an error if Redis does not answer. This node still receives the text.
    #[cfg_attr(not(feature = "redis"), allow(clippy::unused_async))]
    pub async fn send(&self, text: &str) -> Result<(), Error> {
        // Fails if nobody listens.
        let send_here = || drop(self.own.send(text.to_owned()));
        #[cfg(feature = "redis")]
        if let Some(link) = &self.link {
            return Ok(link.send(text).await.inspect_err(|_| send_here())?);
        }
        send_here();
        Ok(())
    }

    /// Calls `receive` for each message. Connects again if the connection ends, and never returns.
    pub async fn listen(&self, receive: impl Fn(Message)) {
        let mut messages = self.own.subscribe();
        let own = async {
            loop {
                // `self` keeps the channel open, so an error means that messages were lost.
                receive(messages.recv().await.map_or(Message::Missed, Message::Text));
            }
        };
        #[cfg(feature = "redis")]
        if let Some(link) = &self.link {
            let all = link.listen(|| receive(Message::Missed), |text| receive(Message::Text(text)));
            return tokio::join!(own, all).0;
        }
        receive(Message::Missed);
        own.await;
    }
}
