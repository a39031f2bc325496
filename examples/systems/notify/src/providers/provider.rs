//! One provider, behind its breaker, its bulkhead, its rate limit, and its timeout.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use common::Error;
use common::accounts::is_name;
use parking_lot::Mutex;
use serde_json::{Value, json};
use voussoir::breaker::{AttemptError, Bulkhead, Policy, observe};
use voussoir::ratelimit::Limit;

use super::config::ProviderConfig;
use super::error::SendError;
use super::signature::Secret;
use super::smtp::Smtp;
use super::webhook::Webhook;
use crate::delivery::{Channel, Delivery};

/// The time that a message waits for the bulkhead, and usually for the rate limit, before it asks the next provider.
pub(super) const MAX_WAIT: Duration = Duration::from_secs(1);

/// The priorities of messages that wait for a provider.
const URGENT: u8 = 0;
const NORMAL: u8 = 1;

pub(crate) struct Provider {
    pub(crate) name: String,
    pub(crate) channel: Channel,
    pub(crate) secret: Option<Secret>,
    pub(super) concurrency: usize,
    transport: Transport,
    policy: Policy,
    /// Tells operators why calls fail, although the next provider or the open breaker hides the cause.
    last_error: Mutex<Option<String>>,
}

enum Transport {
    Webhook(Webhook),
    Smtp(Box<Smtp>),
    Demo { is_broken: AtomicBool },
}

impl Provider {
    pub(super) fn new(config: ProviderConfig) -> Result<Self, Error> {
        let ProviderConfig {
            name,
            channel,
            url,
            from,
            secret,
            rate_limit,
            concurrency,
            timeout,
            breaker,
        } = config;
        if !is_name(&name) {
            return Err(
                "invalid name: expected 1 to 32 characters out of a-z, 0-9, _, and -".into()
            );
        }
        let transport = match (url.split(':').next(), channel) {
            (_, Channel::App) => return Err("in-app messages need no provider".into()),
            (Some("http" | "https"), _) => Transport::Webhook(Webhook::new(
                &url,
                secret.clone().ok_or("`secret` is missing")?,
            )?),
            (Some("smtp" | "smtps"), Channel::Mail) => {
                Transport::Smtp(Smtp::new(&url, &from.ok_or("`from` is missing")?)?.into())
            }
            (Some("demo"), _) => Transport::Demo { is_broken: false.into() },
            _ => {
                return Err("invalid url: expected http or https, or smtp or smtps for mail".into());
            }
        };
        let concurrency = concurrency.map_or(32, u16::from);
        let timeout = timeout.unwrap_or(Duration::from_secs(5));
        let rate_limit = rate_limit.unwrap_or(Limit::Unlimited);
        let wait_for_token = max_wait_for_token(rate_limit);
        let policy = Policy::builder()
            .timeout(timeout.saturating_add(MAX_WAIT + wait_for_token))
            .attempt_timeout(timeout)
            .breaker(breaker.observer(observe::tracing(name.as_str())))
            // The number of workers bounds the queue.
            .bulkhead(Bulkhead::builder(concurrency.into()).queue(u32::MAX).max_wait(MAX_WAIT))
            .rate_limit(rate_limit)
            .rate_limit_max_wait(wait_for_token)
            .build()?;

        Ok(Self {
            name,
            channel,
            secret,
            concurrency: concurrency.into(),
            transport,
            policy,
            last_error: None.into(),
        })
    }

    pub(super) async fn send(&self, delivery: &Delivery, to: &str) -> Result<(), SendError> {
        let policy = self.policy.with_priority(if delivery.is_urgent() { URGENT } else { NORMAL });
        let call = Box::pin(self.call(delivery, to));
        let Err(error) = policy.call_once_async_with(call, SendError::class).await else {
            return Ok(());
        };

        let error = match error.cause {
            AttemptError::Inner(error) => error,
            AttemptError::Open(_) => return Err(self.breaker_open()),
            AttemptError::Full(_) | AttemptError::RateLimited(_) => return Err(SendError::Busy),
            cause => SendError::Failed(cause.to_string()),
        };
        *self.last_error.lock() = Some(error.to_string());
        Err(error)
    }

    fn breaker_open(&self) -> SendError {
        let cause = self.last_error.lock().clone().unwrap_or_else(|| "no error".to_owned());
        SendError::Failed(format!("{cause} (breaker open)"))
    }

    async fn call(&self, delivery: &Delivery, to: &str) -> Result<(), SendError> {
        match &self.transport {
            Transport::Webhook(webhook) => webhook.send(delivery, to).await,
            Transport::Smtp(smtp) => smtp.send(delivery, to).await,
            Transport::Demo { is_broken } if is_broken.load(Relaxed) => {
                Err(SendError::Failed("broken".to_owned()))
            }
            Transport::Demo { .. } => Ok(()),
        }
    }

    /// Breaks or repairs a demo provider. Returns false for a real provider.
    pub(crate) fn set_broken(&self, broken: bool) -> bool {
        let Transport::Demo { is_broken } = &self.transport else { return false };
        is_broken.store(broken, Relaxed);
        if !broken && let Some(breaker) = self.policy.breaker() {
            breaker.reset();
        }
        true
    }

    pub(crate) fn status(&self) -> Value {
        let broken = match &self.transport {
            Transport::Demo { is_broken } => Some(is_broken.load(Relaxed)),
            _ => None,
        };
        let breaker = self.policy.breaker().map(|breaker| breaker.state().name());
        json!({
            "name": self.name,
            "channel": self.channel,
            "breaker": breaker,
            "broken": broken,
            "last_error": *self.last_error.lock(),
        })
    }
}

/// An urgent message passes all waiting messages but the first, so it must be able to wait for two tokens.
fn max_wait_for_token(limit: Limit) -> Duration {
    let (count, period) = limit.rate();
    let interval = period.checked_div(count).unwrap_or_default();
    interval.saturating_mul(2).clamp(MAX_WAIT, 10 * MAX_WAIT)
}
