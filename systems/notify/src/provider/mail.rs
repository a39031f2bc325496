//! Formats a delivery as a MIME message.

use base64::prelude::{BASE64_STANDARD, Engine};
use common::Error;
use lettre::message::Mailbox;
use lettre::message::header::{ContentType, HeaderName, HeaderValue, MIME_VERSION_1_0};
use lettre::{Address, Message};

use super::config::ProviderConfig;
use crate::delivery::Delivery;

/// The maximum number of bytes of text in an encoded word, chosen to keep a line within the 76
/// characters that RFC 2047 allows.
const BYTES_PER_WORD: usize = 39;

pub(super) struct Sender {
    from: Mailbox,
    /// A URL in which `{id}` is a placeholder for the id of the delivery.
    unsubscribe: String,
}

impl Sender {
    pub(super) fn new(config: &ProviderConfig) -> Result<Self, Error> {
        let from = config.from.as_ref().ok_or("`from` is missing")?;
        let from: Mailbox =
            from.parse().map_err(|error| format!("invalid from {from:?}: {error}"))?;

        let is_url = |url: &str| {
            let has_scheme = url.starts_with("https://") || url.starts_with("mailto:");
            has_scheme && url.bytes().all(|byte| byte.is_ascii_graphic())
        };
        let unsubscribe = match &config.unsubscribe {
            None => format!("mailto:{}?subject=unsubscribe%20{{id}}", from.email),
            Some(url) if is_url(url) => url.clone(),
            Some(url) => {
                return Err(format!("invalid unsubscribe {url:?}: expected https or mailto").into());
            }
        };

        Ok(Self { from, unsubscribe })
    }

    pub(super) fn address(&self) -> &Address {
        &self.from.email
    }

    pub(super) fn write(&self, delivery: &Delivery, to: Address) -> Result<Vec<u8>, Error> {
        let unsubscribe = self.unsubscribe.replace("{id}", delivery.id.as_str());
        let mut mail = Message::builder()
            .from(self.from.clone())
            .to(Mailbox::new(None, to))
            .message_id(Some(format!("<{}@{}>", delivery.id, self.address().domain())))
            .raw_header(subject(&delivery.title))
            .raw_header(header("List-Unsubscribe", format!("<{unsubscribe}>")))
            .header(MIME_VERSION_1_0)
            .header(ContentType::TEXT_PLAIN);

        if unsubscribe.starts_with("https:") {
            // Offer one-click unsubscribe (RFC 8058).
            let post = "List-Unsubscribe=One-Click".to_owned();
            mail = mail.raw_header(header("List-Unsubscribe-Post", post));
        }

        // Remove CRs. Some servers treat a lone CR as the end of a line, so a crafted body could
        // end the mail early.
        Ok(mail.body(delivery.text.replace('\r', ""))?.formatted())
    }
}

fn header(name: &'static str, value: String) -> HeaderValue {
    HeaderValue::new(HeaderName::new_from_ascii_str(name), value)
}

/// Returns the `Subject` header. If the title looks like an encoded word (RFC 2047), we encode it
/// once more. Otherwise, the mail program would decode the title, and show text that we have not
/// checked.
fn subject(title: &str) -> HeaderValue {
    if !title.contains("=?") {
        return header("Subject", title.to_owned());
    }

    let mut words = Vec::new();
    let mut rest = title;
    while !rest.is_empty() {
        let (word, tail) = rest.split_at(rest.floor_char_boundary(BYTES_PER_WORD));
        words.push(format!("=?utf-8?b?{}?=", BASE64_STANDARD.encode(word)));
        rest = tail;
    }

    let name = HeaderName::new_from_ascii_str("Subject");
    HeaderValue::dangerous_new_pre_encoded(name, title.to_owned(), words.join("\r\n "))
}
