//! A user, which Mastodon calls an account. Passwords and tokens belong to the account of `common` with the same name.

common::db::id!(pub(crate) UserId);

pub(crate) struct User {
    pub(crate) id: UserId,
    pub(crate) name: String,
    /// Like all times, in milliseconds since the Unix epoch.
    pub(crate) created: i64,
    /// 0 before the first post.
    pub(crate) last_posted: i64,
    pub(crate) followers: i64,
    pub(crate) following: i64,
    pub(crate) posts: i64,
}

common::db::from_row!(User { id, name, created, last_posted, followers, following, posts });
