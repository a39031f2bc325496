//! Counts clicks without delaying redirects: they are stored later, many at once. If the process is
//! killed, the clicks of the last second may be lost.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use http::HeaderMap;
use http::header::{REFERER, USER_AGENT};
use service::jobs::now;
use tokio::time::timeout;
use voussoir::cache::write_behind::WriteBehind;
use voussoir::tower::ClientSource;

use crate::tables::{Row, Tables};

/// The time to store the last clicks when the node stops.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

/// Parts of the names of crawlers, and of programs that show a preview of a link.
const ROBOTS: &str = "bot crawl spider preview facebookexternalhit whatsapp slack embedly headless";

/// A click on a link.
#[derive(Clone, Debug)]
pub(crate) struct Click {
    pub(crate) code: String,
    pub(crate) at: i64,
    pub(crate) agent: String,
    /// The first 24 bits of the address, or 48 of an IPv6 address.
    pub(crate) network: String,
    pub(crate) referrer: String,
}

/// The clicks that are not in the database yet.
pub(crate) struct Clicks {
    queue: WriteBehind<i64, Click>,
    next_id: AtomicI64,
    clients: ClientSource,
}

impl Clicks {
    pub(crate) fn new(tables: Tables, clients: ClientSource) -> Result<Self, service::Error> {
        let queue = WriteBehind::builder()
            .batch_size(1_000)
            .interval(Duration::from_millis(500))
            .capacity(100_000)
            .max_attempts(u32::MAX)
            .build(tables)?;
        // Nodes do not share a counter, but one of 2^63 starts.
        let start = (getrandom::u64()? >> 1).cast_signed();
        Ok(Self { queue, next_id: AtomicI64::new(start), clients })
    }

    /// Counts a click, unless the request comes from a program that only looks at the link.
    pub(crate) fn count(&self, link: &Row, client: IpAddr, headers: &HeaderMap) {
        let text = |name, max| {
            let value = headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
            value.unwrap_or_default().chars().take(max).collect::<String>()
        };
        let agent = text(USER_AGENT, 256);
        let name = agent.to_ascii_lowercase();
        // Browsers load pages in advance that the user may never open.
        let is_prefetch = headers.contains_key("purpose") || headers.contains_key("sec-purpose");
        if is_prefetch || ROBOTS.split(' ').any(|robot| name.contains(robot)) {
            return;
        }
        let client = self.clients.address(Some(client), headers).unwrap_or(client);
        let click = Click {
            code: link.code.clone(),
            // Clocks differ, but a link is older than its clicks.
            at: now().max(link.created_at),
            agent,
            network: network(client),
            referrer: text(REFERER, 512),
        };
        let id = self.next_id.fetch_add(1, Ordering::Relaxed) & i64::MAX;
        if self.queue.put(id, click).is_err() {
            tracing::debug!("lost a click, because the database is too slow");
        }
    }

    /// Stores the clicks that wait. Never returns.
    pub(crate) async fn store(&self) {
        self.queue.run().await;
    }

    /// Stores all clicks, unless the database does not answer.
    pub(crate) async fn flush(&self) {
        if timeout(FLUSH_TIMEOUT, self.queue.flush()).await != Ok(true) {
            tracing::warn!("some clicks are lost");
        }
    }
}

/// Returns the first 24 bits of an address, or 48 of an IPv6 address.
fn network(address: IpAddr) -> String {
    match address.to_canonical() {
        IpAddr::V4(address) => {
            let [a, b, c, _] = address.octets();
            format!("{a}.{b}.{c}.0/24")
        }
        IpAddr::V6(address) => {
            let [a, b, c, ..] = address.segments();
            format!("{}/48", Ipv6Addr::new(a, b, c, 0, 0, 0, 0, 0))
        }
    }
}
