//! A post, which Mastodon calls a status. Replies and boosts are posts too.

use serde::{Deserialize, Serialize};
use voussoir::trie::DecayedWeight;

use crate::media::Media;
use crate::user::UserId;

common::db::id!(pub(crate) PostId);

pub(crate) struct Post {
    pub(crate) id: PostId,
    pub(crate) author: UserId,
    pub(crate) created: i64,
    pub(crate) content: Content,
    pub(crate) reply_to: Option<PostId>,
    pub(crate) boost_of: Option<PostId>,
    pub(crate) delivery: Delivery,
    pub(crate) likes: i64,
    pub(crate) boosts: i64,
    pub(crate) replies: i64,
    /// The ranking weight that reactions have added to the post. It decays over time, but undoing a
    /// reaction does not lower it.
    pub(crate) weight: Option<DecayedWeight>,
}

impl Post {
    /// Returns the post that a reader sees: this one, or the one that it boosts.
    pub(crate) fn shown(&self) -> PostId {
        self.boost_of.unwrap_or(self.id)
    }

    /// Estimates the memory that the post takes in a cache.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let Content { text, warning, mentions, hashtags, media, .. } = &self.content;
        let descriptions: usize = media.iter().map(|file| file.description.len()).sum();
        let parts = mentions.len() + hashtags.len() + media.len();
        (512 + text.len() + warning.len() + descriptions + 128 * parts) as u64
    }
}

/// How a post reaches the followers of its author. Unless a post is `Pushed`, readers fetch it from
/// the author's posts (fan-out on read).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Delivery {
    /// Fan-out on read: the post is in no timeline.
    Pulled,
    /// Fan-out on write has begun.
    Pushing,
    /// Fan-out on write is done.
    Pushed,
}

common::db::text_enum!(Delivery { Pulled = "pulled", Pushing = "pushing", Pushed = "pushed" });

/// The parts of a post that never change, and that no query looks at. They are stored as JSON.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Content {
    pub(crate) text: String,
    pub(crate) warning: String,
    pub(crate) sensitive: bool,
    pub(crate) language: Option<String>,
    pub(crate) reply_to_user: Option<UserId>,
    pub(crate) mentions: Vec<(UserId, String)>,
    pub(crate) hashtags: Vec<String>,
    pub(crate) media: Vec<Media>,
}
