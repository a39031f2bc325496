//! Single sign-on: the arcade asks a system for a ticket, which the browser exchanges for a session
//! there.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use common::Error;
use reqwest::Client;
use serde::Deserialize;
use serde_json::json;

use crate::secrets::Secrets;

/// The account that a ticket signs in to.
const ACCOUNT: &str = "ada";

pub(crate) struct Tickets {
    client: Client,
    tokens: BTreeMap<&'static str, String>,
}

#[derive(Deserialize)]
struct Issued {
    ticket: String,
}

impl Tickets {
    pub(crate) fn new(secrets: &Secrets) -> Result<Self, Error> {
        let client = Client::builder().no_proxy().tls_certs_only([]);
        let client = client.timeout(Duration::from_secs(10)).build()?;
        Ok(Self { client, tokens: secrets.tickets.clone() })
    }

    /// Returns a ticket for the system at this address, or `None` if the system has no accounts.
    pub(crate) async fn request(
        &self,
        system: &str,
        address: SocketAddr,
    ) -> reqwest::Result<Option<String>> {
        let Some(token) = self.tokens.get(system) else { return Ok(None) };

        let request = self.client.post(format!("http://{address}/account/tickets"));
        let request = request.bearer_auth(token).json(&json!({ "name": ACCOUNT }));
        let Issued { ticket } = request.send().await?.error_for_status()?.json().await?;
        Ok(Some(ticket))
    }
}
