//! The state that requests and jobs share, and the rules for who may do what.

use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use common::accounts::{Account, Accounts, Role};
use common::jobs::Jobs;
use common::problem::{forbidden, within_limit};
use common::{Broadcast, Error, Problem, Shutdown, Store};
use voussoir::breaker::Bulkhead;
use voussoir::ratelimit::{RateLimit, RateLimiter, SlidingWindowLog, TokenBucket};

use crate::options::Options;
use crate::problems::unknown;
use crate::providers::Providers;
use crate::tables;
use crate::templates::Contents;

pub(crate) const MAX_STREAMS: u32 = 30;

pub(crate) type Shared = axum::extract::State<Arc<App>>;

pub(crate) struct App {
    pub(crate) options: Options,
    pub(crate) store: Store,
    pub(crate) jobs: Jobs,
    pub(crate) accounts: Accounts,
    pub(crate) providers: Providers,
    pub(crate) shutdown: Shutdown,
    pub(crate) push_limit: Box<dyn RateLimit>,
    /// The number of pending jobs of all nodes, a few seconds ago.
    pub(crate) queued: AtomicI64,
    /// Limits the streams of each person on this node.
    pub(crate) streams: Bulkhead,
    /// Wakes these streams when the person has a new in-app message.
    pub(crate) added: Broadcast<String>,
    requests: RateLimiter,
}

impl App {
    pub(crate) async fn new(options: Options, store: Store) -> Result<Self, Error> {
        let shutdown = Shutdown::default();
        let channel = format!("notify:{}", store.db().identity().id);
        Ok(Self {
            jobs: Jobs::start(store.db(), &shutdown),
            accounts: Accounts::new(store.db().clone(), "notify")?,
            providers: Providers::read(options.providers.as_deref())?,
            push_limit: push_limit(&options, &store).await?,
            queued: AtomicI64::new(0),
            streams: Bulkhead::builder(u32::MAX).max_per_key(MAX_STREAMS).build(),
            added: Broadcast::open(options.service.redis.as_deref(), &channel, &shutdown)?,
            shutdown,
            requests: RateLimiter::new(TokenBucket::per_hour(60)),
            options,
            store,
        })
    }

    /// Checks that an account may act for a person, and only then tells whether the person exists.
    pub(crate) async fn authorize(&self, account: &Account, person: &str) -> Result<(), Problem> {
        if !account.acts_for(person) {
            return Err(forbidden("Only services and operators act for other people."));
        }
        self.accounts.role(person).await?.map(drop).ok_or_else(|| unknown("person", person))
    }

    /// Like `authorize`, but for reading messages. A service must not see what other services have sent.
    pub(crate) async fn authorize_reader(
        &self,
        account: &Account,
        person: &str,
    ) -> Result<(), Problem> {
        if account.role != Role::Operator && account.name != person {
            return Err(forbidden("Only operators read the messages of other people."));
        }
        self.authorize(account, person).await
    }

    /// Counts a request that adds jobs, so that a person cannot fill the queues of all.
    pub(crate) fn count_request(&self, account: &Account) -> Result<(), Problem> {
        if account.role != Role::User {
            return Ok(());
        }
        within_limit(self.requests.check(&account.name), "requests (a person has 60 per hour)")
    }

    pub(crate) async fn templates(&self, kind: &str) -> Result<Contents, Problem> {
        let templates = tables::templates::find(&self.store, kind).await?;
        if templates.is_empty() { Err(unknown("type", kind)) } else { Ok(templates) }
    }
}

async fn push_limit(options: &Options, store: &Store) -> Result<Box<dyn RateLimit>, Error> {
    // A token bucket would allow almost twice as many in one hour.
    let limit = SlidingWindowLog::per_hour(options.push_per_hour);
    match &options.service.redis {
        #[cfg(feature = "redis")]
        Some(url) => {
            use voussoir::redis::SharedLimiter;
            // No client waits for a job, so an exact answer is worth more than a fast one.
            let redis =
                common::limits::connect(url).await?.with_timeout(std::time::Duration::from_secs(2));
            Ok(Box::new(SharedLimiter::builder("notify-push", limit).build(&redis)?))
        }
        #[cfg(not(feature = "redis"))]
        Some(_) => Err("cannot use Redis: build with `--features redis`".into()),
        None => {
            let limiter = RateLimiter::builder(limit).build()?;
            // A restart must not allow five more.
            for (person, count) in tables::upkeep::recent_pushes(store).await? {
                limiter.force_consume(person.as_str(), u32::try_from(count)?);
            }
            Ok(Box::new(limiter))
        }
    }
}
