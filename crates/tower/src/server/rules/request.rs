use http::request::Parts;

use crate::request_fn::RequestText;
use crate::server::client_ip::network::Network;

/// A request as rules see it.
pub(crate) struct RuleRequest<'a> {
    pub(crate) parts: &'a Parts,
    pub(crate) client: Option<Network>,
    pub(crate) attributes: &'a [(Box<str>, RequestText)],
}

impl RuleRequest<'_> {
    pub(super) fn header(&self, name: &str) -> Option<&[u8]> {
        Some(self.parts.headers.get(name)?.as_bytes())
    }

    pub(super) fn attribute(&self, name: &str) -> Option<&str> {
        let (_, value) = self.attributes.iter().find(|(known, _)| **known == *name)?;
        value(self.parts)
    }
}
