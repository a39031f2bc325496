//! Visits that reach no link. Shlink calls them orphan visits.

use crate::link::LinkId;

/// A kind of visit without a link.
#[derive(Clone, Copy)]
pub(crate) enum Orphan {
    /// A visit to the home page.
    Home,
    /// A visit to a code that is unknown, or whose link is not usable, for example because it has
    /// expired.
    Code,
    /// A visit to a path that cannot be a code.
    Path,
}

impl Orphan {
    pub(crate) const ALL: [Self; 3] = [Self::Home, Self::Code, Self::Path];

    /// Returns the name in Shlink's API.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Home => "base_url",
            Self::Code => "invalid_short_url",
            Self::Path => "regular_404",
        }
    }

    /// Returns the name of the per-domain setting that holds the redirect URL for this kind of
    /// visit.
    pub(crate) fn setting(self) -> &'static str {
        match self {
            Self::Home => "baseUrlRedirect",
            Self::Code => "invalidShortUrlRedirect",
            Self::Path => "regular404Redirect",
        }
    }

    /// Returns the pseudo link id under which this kind of visit is stored as a click. The id
    /// starts with `!`, so it cannot collide with a real link's id.
    pub(crate) fn id(self) -> LinkId {
        LinkId(format!("!{}", self.name()))
    }
}
