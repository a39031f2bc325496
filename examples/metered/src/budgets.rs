//! Keeps the budgets in Redis, and restores them from the bill.

use std::collections::HashMap;
use std::sync::RwLock;
use std::time::{Duration, SystemTime};
use std::{env, error::Error, fs};

use futures_util::{StreamExt, stream};
use voussoir::ratelimit::{CalendarMonth, Denied, Key, Limit};
use voussoir::redis::{Redis, RedisError, SharedLimiter, SharedReservation, WhenDown};

use crate::billing::{Bill, Billing, day};

#[derive(Clone, Copy, serde::Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Terms {
    budget: CalendarMonth,
    member: Limit,
}

impl Default for Terms {
    fn default() -> Self {
        Self { budget: CalendarMonth::new(1_000_000), member: Limit::Unlimited }
    }
}

pub(crate) struct Budgets {
    customers: SharedLimiter,
    members: SharedLimiter,
    terms: RwLock<HashMap<String, Terms>>,
}

impl Budgets {
    pub(crate) fn new(redis: &Redis) -> Result<Self, Box<dyn Error>> {
        let limiter = |name| {
            SharedLimiter::builder(name, Limit::Blocked).when_down(WhenDown::Deny).build(redis)
        };
        let terms = RwLock::new(read_terms()?);
        Ok(Self { customers: limiter("budget")?, members: limiter("member")?, terms })
    }

    pub(crate) async fn reserve(
        &self,
        customer: &str,
        member: &str,
        estimate: u32,
    ) -> Result<SharedReservation, Denied> {
        let terms = self.terms(customer);
        let member = format!("{customer:?}/{member}");

        let key = Key::new(customer).with_limit(terms.budget);
        let reservation = self.customers.reserve(&key, estimate).await?;
        reservation.and(&self.members, &Key::new(&member).with_limit(terms.member)).await
    }

    /// Reloads the terms, and raises each customer's month to their bill.
    pub(crate) async fn refresh(&self, billing: &Billing) {
        match read_terms() {
            Ok(terms) => *self.terms.write().unwrap() = terms,
            Err(error) => eprintln!("keeping the old terms: {error}"),
        }
        _ = self.restore(billing).await.inspect_err(|error| eprintln!("restore: {error}"));
    }

    /// Waits for the settlements that Redis has not confirmed, and returns how many are left.
    pub(crate) async fn flush_within(&self, wait: Duration) -> usize {
        let left = tokio::join!(self.customers.flush_within(wait), self.members.flush_within(wait));
        left.0 + left.1
    }

    async fn restore(&self, billing: &Billing) -> Result<(), Box<dyn Error>> {
        let as_of = SystemTime::now();
        let bills = billing.last_31_days(day(as_of)).await?;

        // One customer's error must not keep the others from being restored.
        let raises = stream::iter(bills).map(|bill| self.raise(bill, as_of));
        let results: Vec<_> = raises.buffer_unordered(32).collect().await;
        Ok(results.into_iter().collect::<Result<(), _>>()?)
    }

    async fn raise(&self, bill: Bill, as_of: SystemTime) -> Result<(), RedisError> {
        let (customer, days, tokens) = bill;
        let budget = self.terms(&customer).budget;
        let first_day = day(budget.start_of(as_of));
        let this_month = days.into_iter().zip(tokens).filter(|(day, _)| *day >= first_day);
        let used: i64 = this_month.map(|(_, tokens)| tokens).sum();

        let used = u32::try_from(used.max(0)).unwrap_or(u32::MAX);
        self.customers.raise_used(&Key::new(&customer).with_limit(budget), used, as_of).await
    }

    fn terms(&self, customer: &str) -> Terms {
        self.terms.read().unwrap().get(customer).copied().unwrap_or_default()
    }
}

fn read_terms() -> Result<HashMap<String, Terms>, String> {
    let Some(path) = env::var_os("CUSTOMERS") else { return Ok(HashMap::new()) };
    let text = fs::read_to_string(path).map_err(|error| format!("CUSTOMERS: {error}"))?;
    serde_json::from_str(&text).map_err(|error| format!("CUSTOMERS: {error}"))
}
