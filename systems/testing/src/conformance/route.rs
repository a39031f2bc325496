//! What the suite knows about one route.

use super::request::Request;
use super::system::Role;

/// Who may use a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    Public,
    User,
    Owner,
    Operator,
}

/// The description of a route: who is allowed to use it, and an example request that succeeds for
/// them.
///
/// Describe a route several times if it does different kinds of work.
#[derive(Clone, Debug)]
#[must_use]
pub struct Route {
    pub(super) access: Access,
    pub(super) request: Request,
    /// The route's path pattern as the system reports it, such as `/{*code}`.
    pub(super) path: String,
    pub(super) quota: Option<u64>,
    pub(super) cache: u64,
    pub(super) is_unlimited: bool,
    status: Option<u16>,
}

impl Route {
    /// Describes a route that needs no credentials.
    pub fn public(example: impl Into<Request>) -> Self {
        Self::new(Access::Public, example.into())
    }

    /// Describes a route for every user who has signed in.
    pub fn user(example: impl Into<Request>) -> Self {
        Self::new(Access::User, example.into())
    }

    /// Describes a route that only the owner of the resource in the example request can use.
    pub fn owner(example: impl Into<Request>) -> Self {
        Self::new(Access::Owner, example.into())
    }

    /// Describes a route for operators.
    pub fn operator(example: impl Into<Request>) -> Self {
        Self::new(Access::Operator, example.into())
    }

    /// Sets the path that the system reports for this route, such as `/{*code}`. By default, it is
    /// the example's path.
    pub fn path(mut self, path: &str) -> Self {
        path.clone_into(&mut self.path);
        self
    }

    /// Sets the status that the example request is expected to get. By default, every status below
    /// 400 is a success.
    pub fn status(mut self, status: u16) -> Self {
        self.status = Some(status);
        self
    }

    /// Sets how many bytes one client can store with this route, instead of the
    /// [system's quota](super::Description::quota).
    pub fn quota(mut self, bytes: u64) -> Self {
        self.quota = Some(bytes);
        self
    }

    /// Sets the size in bytes of a cache that only this route fills, in addition to the
    /// [system's caches](super::Description::caches).
    pub fn cache(mut self, bytes: u64) -> Self {
        self.cache = bytes;
        self
    }

    /// Declares that the route is exempt from the rate limit. The suite still floods the route with
    /// requests.
    pub fn unlimited(mut self) -> Self {
        self.is_unlimited = true;
        self
    }

    fn new(access: Access, request: Request) -> Self {
        let path = request.target.split('?').next().unwrap_or_default().to_owned();
        Self { access, request, path, quota: None, cache: 0, is_unlimited: false, status: None }
    }

    pub(super) fn is_success(&self, status: u16) -> bool {
        self.status.map_or(status < 400, |expected| status == expected)
    }

    /// Returns the role that a client needs.
    pub(super) fn role(&self) -> Role {
        if self.access == Access::Operator { Role::Operator } else { Role::User }
    }
}
