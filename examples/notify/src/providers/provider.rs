//! One provider, behind its bulkhead, its pace, its breaker, and its timeout.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use serde_json::{Value, json};
use service::Error;
use service::accounts::is_name;
use tokio::sync::Mutex;
use voussoir::breaker::{AttemptError, Bulkhead, BulkheadPermit, Policy, observe};
use voussoir::ratelimit::RateLimiter;

use super::config::ProviderConfig;
use super::error::SendError;
use super::signature::Secret;
use super::smtp::Smtp;
use super::webhook::Webhook;
use crate::delivery::{Channel, Delivery};

/// The time that a message waits for room before it asks the next provider.
const MAX_WAIT: Duration = Duration::from_secs(1);

pub(crate) struct Provider {
    pub(crate) name: String,
    pub(crate) channel: Channel,
    pub(crate) secret: Option<Secret>,
    pub(super) concurrency: usize,
    transport: Transport,
    /// Lets only one normal message wait for the bulkhead and the pace, so urgent ones pass all others.
    normal: Mutex<()>,
    /// Not in the policy, because the pace must come between the bulkhead and the timeout.
    bulkhead: Bulkhead,
    pace: Option<RateLimiter>,
    policy: Policy,
    /// Tells operators why calls fail, although the next provider or the open breaker hides the cause.
    last_error: parking_lot::Mutex<Option<String>>,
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
            pace,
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
        let breaker = breaker.observer(observe::tracing(name.as_str()));
        Ok(Self {
            name,
            channel,
            secret,
            concurrency: concurrency.into(),
            transport,
            last_error: None.into(),
            normal: Mutex::default(),
            // The number of workers bounds the queue.
            bulkhead: Bulkhead::builder(concurrency.into()).queue(u32::MAX).build(),
            pace: pace.map(|pace| RateLimiter::builder(pace).build()).transpose()?,
            policy: Policy::builder()
                .timeout(timeout)
                .attempt_timeout(timeout)
                .breaker(breaker)
                .build()?,
        })
    }

    pub(super) async fn send(&self, delivery: &Delivery, to: &str) -> Result<(), SendError> {
        // Ask first, so that no message waits for the pace of a provider that is down.
        if self.policy.breaker().is_some_and(|breaker| !breaker.would_admit()) {
            return Err(self.breaker_open());
        }
        let room = tokio::time::timeout(MAX_WAIT, self.room(delivery.is_urgent())).await;
        let _permit = room.ok().flatten().ok_or(SendError::Busy)?;
        let call = |_| Box::pin(self.call(delivery, to));
        let result = self.policy.call_async_with(call, SendError::class, |_, _| {}).await;
        let Err(error) = result else { return Ok(()) };
        let error = match error.cause {
            AttemptError::Inner(error) => error,
            AttemptError::Open(_) => return Err(self.breaker_open()),
            cause => SendError::Failed(cause.to_string()),
        };
        *self.last_error.lock() = Some(error.to_string());
        Err(error)
    }

    fn breaker_open(&self) -> SendError {
        let cause = self.last_error.lock().clone().unwrap_or_else(|| "no error".to_owned());
        SendError::Failed(format!("{cause} (breaker open)"))
    }

    /// Waits for the bulkhead, and then for the pace. In the other order, calls would leave in bursts.
    async fn room(&self, is_urgent: bool) -> Option<BulkheadPermit> {
        let _turn = if is_urgent { None } else { Some(self.normal.lock().await) };
        let permit = self.bulkhead.acquire_async().await.ok()?;
        if let Some(pace) = &self.pace {
            pace.until_ready("all").await;
        }
        Some(permit)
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

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn an_urgent_message_passes_all_but_one_normal_message() {
        let config = "name = 'one'\nchannel = 'sms'\nurl = 'demo:'\nconcurrency = 1";
        let provider = Provider::new(toml::from_str(config).unwrap()).unwrap();
        let running = provider.room(false).await;
        let mut waiting = [false, false, false, true].map(|urgent| Box::pin(provider.room(urgent)));
        assert!(waiting.iter_mut().all(|room| room.now_or_never().is_none()));
        drop(running);
        drop(waiting[0].as_mut().await);
        assert!(waiting[1].as_mut().now_or_never().is_none());
        assert!(waiting[3].as_mut().now_or_never().is_some());
    }
}
