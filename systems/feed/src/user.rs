//! A user, which Mastodon calls an account. The user's password and tokens are stored separately,
//! by the `common` crate, in an account that has the same name as the user.

common::db::id!(pub(crate) UserId);

pub(crate) struct User {
    pub(crate) id: UserId,
    pub(crate) name: String,
    /// When the user was created. Like all times here, it is in milliseconds since the Unix epoch.
    pub(crate) created: i64,
    /// When the user last posted, or 0 if they never have.
    pub(crate) last_posted: i64,
    pub(crate) followers: i64,
    pub(crate) following: i64,
    pub(crate) posts: i64,
}

common::db::from_row!(User { id, name, created, last_posted, followers, following, posts });
