use crate::client_key::ClientKey;

/// A request as rules see it.
///
/// Implement it for your own request type. The limiter holds no lock while it calls these functions.
pub trait RuleRequest {
    /// Returns the method, for example `GET`.
    fn method(&self) -> &str;

    /// Returns the path, for example `/api/users`. Rules ignore a query string.
    fn path(&self) -> &str;

    /// Returns the client that sent the request.
    fn client(&self) -> Option<ClientKey> {
        None
    }

    /// Returns the value of a header. The name is not case-sensitive.
    fn header(&self, name: &str) -> Option<&str> {
        let _ = name;
        None
    }

    /// Returns other data about the request, for example the tenant that you authenticated.
    fn attribute(&self, name: &str) -> Option<&str> {
        let _ = name;
        None
    }
}
