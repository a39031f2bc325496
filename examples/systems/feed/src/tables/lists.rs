//! Pages of ids: the feed, and the simpler lists.

use super::database::{Tables, sql};
use super::reactions::Reaction;
use crate::error::Result;

/// A part of a list. Its bounds are ids and not positions, so new posts do not move it.
#[derive(Clone, Copy)]
pub(crate) struct Window {
    pub(crate) after: i64,
    pub(crate) before: i64,
    pub(crate) limit: u16,
    /// Whether the page has the oldest ids between the bounds, and not the newest.
    pub(crate) is_forward: bool,
}

impl Window {
    /// Limits a query with the column `id` to the window.
    fn apply(self, select: &str) -> String {
        let order = if self.is_forward { "asc" } else { "desc" };
        format!(
            "select id from ({select}) list where id > $2 and id < $3 order by id {order} limit $4"
        )
    }
}

/// A list that belongs to a person or to a post.
#[derive(Clone)]
pub(crate) enum List {
    /// The posts of all people.
    Public,
    Posts {
        replies: bool,
        boosts: bool,
        only_media: bool,
    },
    Liked,
    Followers,
    Following,
    Notifications(Vec<&'static str>),
    /// The people who have reacted to a post.
    Reacted(Reaction),
}

impl Tables {
    /// Returns a page of the feed of a person, the newest post first.
    pub(crate) async fn feed(&self, person: i64, window: Window) -> Result<Vec<i64>> {
        let own = "select id from visible where author = $1";
        let pushed = "select post as id from timelines
                      where person = $1 and (select 1 from visible where visible.id = post) = 1";
        let pulled = self.of_followed("delivery <> 'pushed'", window);
        let page = self.merge(&[own, pushed, &pulled], person, window).await?;

        // After the page, because the horizon may move meanwhile.
        let horizon = self.numbers(sql("select horizon from settings", &[])).await?.pop();
        let ends_early = !window.is_forward && page.len() == usize::from(window.limit);
        let searched_down_to = page.last().filter(|_| ends_early).map_or(window.after, |id| id - 1);
        if Some(searched_down_to) >= horizon {
            return Ok(page);
        }
        self.merge(&[own, &self.of_followed("true", window)], person, window).await
    }

    /// Returns a page of a list, the largest id first.
    pub(crate) async fn list(&self, list: List, owner: i64, window: Window) -> Result<Vec<i64>> {
        let select = match list {
            List::Public => "select id from posts where boost_of is null",
            List::Posts { replies, boosts, only_media } => &format!(
                r#"select id from visible where author = $1 and ({replies} or reply_to is null)
                   and ({boosts} or boost_of is null) and (not {only_media} or content like '%"media":[{{%')"#
            ),
            List::Liked => {
                "select post as id from reactions where person = $1 and kind = 'likes' and active > 0"
            }
            List::Followers => "select follower as id from follows where followed = $1",
            List::Following => "select followed as id from follows where follower = $1",
            List::Notifications(kinds) => &format!(
                "select id from notifications where person = $1 and kind in ('{}')",
                kinds.join("', '")
            ),
            List::Reacted(reaction) => &format!(
                "select person as id from reactions where post = $1 and kind = '{}' and active > 0",
                reaction.name()
            ),
        };
        self.merge(&[select], owner, window).await
    }

    /// Returns a query that reads at most one page of posts from each person that `$1` follows.
    fn of_followed(&self, condition: &str, window: Window) -> String {
        let page = window
            .apply(&format!("select id from visible where author = followed and {condition}"));
        let join = self
            .0
            .pick(format!("posts on posts.id in ({page})"), format!("lateral ({page}) posts"));
        format!("select posts.id from follows cross join {join} where follower = $1")
    }

    /// Merges lists in one statement, so that a post that moves from one list to another is seen once.
    async fn merge(&self, lists: &[&str], owner: i64, window: Window) -> Result<Vec<i64>> {
        let pages: Vec<_> = lists
            .iter()
            .map(|list| format!("select id from ({}) page", window.apply(list)))
            .collect();
        let numbers = [owner, window.after, window.before, window.limit.into()];
        let mut ids = self.numbers(sql(&window.apply(&pages.join(" union ")), &numbers)).await?;
        if window.is_forward {
            ids.reverse();
        }
        Ok(ids)
    }
}
