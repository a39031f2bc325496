//! Visits that reach no link. Shlink calls them orphan visits.

/// A kind of visit without a link.
pub(crate) struct Orphan {
    /// Takes the place of the id of a link in the tables of clicks: `!` and the name in Shlink's API.
    pub(crate) id: &'static str,
    /// The setting with which a domain redirects such visits.
    pub(crate) setting: &'static str,
}

/// A visit of the home page.
pub(crate) const HOME: Orphan = Orphan { id: "!base_url", setting: "baseUrlRedirect" };

/// A visit of a code that is unknown or has expired.
pub(crate) const CODE: Orphan =
    Orphan { id: "!invalid_short_url", setting: "invalidShortUrlRedirect" };

/// A visit of a path that cannot be a code.
pub(crate) const PATH: Orphan = Orphan { id: "!regular_404", setting: "regular404Redirect" };

pub(crate) const ALL: [Orphan; 3] = [HOME, CODE, PATH];
