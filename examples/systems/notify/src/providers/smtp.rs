//! Sends a message as a mail.

use common::Error;
use lettre::message::Mailbox;
use lettre::message::header::ContentType;
use lettre::transport::smtp::{self, AsyncSmtpTransportBuilder};
use lettre::{AsyncSmtpTransport, AsyncTransport, Message, Tokio1Executor};
use parking_lot::Mutex;

use super::error::SendError;
use crate::delivery::Delivery;

type Connection = AsyncSmtpTransport<Tokio1Executor>;

pub(super) struct Smtp {
    server: AsyncSmtpTransportBuilder,
    from: Mailbox,
    /// The connections whose last mail succeeded. A shared pool would also take back a connection after
    /// our timeout, and the next mail would read the late answer as its own.
    idle: Mutex<Vec<Connection>>,
}

impl Smtp {
    pub(super) fn new(url: &str, from: &str) -> Result<Self, Error> {
        let from = from.parse().map_err(|error| format!("invalid from {from:?}: {error}"))?;
        Ok(Self { server: Connection::from_url(url)?, from, idle: Mutex::default() })
    }

    pub(super) async fn send(&self, delivery: &Delivery, to: &str) -> Result<(), SendError> {
        let mail = Message::builder()
            .from(self.from.clone())
            .to(Mailbox::new(None, to.parse().map_err(|_| SendError::UnknownAddress)?))
            .message_id(Some(format!("<{}@{}>", delivery.id, self.from.email.domain())))
            .subject(&delivery.title)
            .header(ContentType::TEXT_PLAIN)
            // Some servers take a lone CR for the end of a line, so a text could end the mail early.
            .body(delivery.text.replace('\r', ""))
            .map_err(|error| SendError::Declined(error.to_string()))?;
        let connection = self.idle.lock().pop().unwrap_or_else(|| self.server.clone().build());
        connection.send(mail).await.map_err(|error| classify(&error))?;
        self.idle.lock().push(connection);
        Ok(())
    }
}

fn classify(error: &smtp::Error) -> SendError {
    let text = error.to_string();
    // 550 alone can also mean that the server refuses us. These codes of RFC 3463 blame the recipient.
    let is_unknown = text.split(' ').any(|word| matches!(word, "5.1.1" | "5.1.2" | "5.1.3"));
    match error.status().map(u16::from) {
        Some(500..) if is_unknown => SendError::UnknownAddress,
        Some(450 | 452 | 501 | 550..=554) => SendError::Declined(text),
        None if error.is_client() => SendError::Declined(text),
        _ => SendError::Failed(text),
    }
}
