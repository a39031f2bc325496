//! The state that all requests and sockets share, and its background tasks.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use common::accounts::{self, Account, Accounts};
use common::objects::Objects;
use common::problem::within_limit;
use common::{Error, Metrics, Objective, Problem, Shutdown, Store, jobs};
use tokio::sync::watch;
use tokio::time::Instant;
use voussoir::breaker::{Bulkhead, BulkheadPermit};
use voussoir::ratelimit::{RateLimiter, TokenBucket};

use crate::history::History;
use crate::hub::Hub;
use crate::id::Id;
use crate::options::Options;
use crate::peers::{News, Peers};
use crate::presence::Presence;
use crate::push::Push;
use crate::receipts::{self, Receipts};
use crate::tables;

const OBJECTIVE: Objective = Objective { share: 0.999, within: Duration::from_millis(300) };

pub(crate) type Shared = State<Arc<App>>;

pub(crate) struct App {
    pub(crate) options: Options,
    pub(crate) shutdown: Shutdown,
    pub(crate) metrics: Metrics,
    pub(crate) store: Store,
    pub(crate) epoch: String,
    pub(crate) accounts: Accounts,
    pub(crate) objects: Objects,
    pub(crate) hub: Arc<Hub>,
    pub(crate) presence: Arc<Presence>,
    pub(crate) history: History,
    pub(crate) receipts: Receipts,
    pub(crate) push: Option<Push>,
    pub(crate) limits: Limits,
    /// The end of the outage that the demo has asked for.
    pub(crate) cut_until: watch::Sender<Instant>,
    peers: Arc<Peers>,
    writers: Bulkhead,
}

/// The limiters count by person, so that more sockets give nobody a larger share.
pub(crate) struct Limits {
    pub(crate) messages: RateLimiter,
    /// Everything else that a person asks for. The burst lets several devices subscribe to all their channels.
    pub(crate) commands: RateLimiter,
    /// People who are added to conversations.
    pub(crate) invitations: RateLimiter,
    pub(crate) uploads: RateLimiter,
    /// Bounds the memory of all running uploads.
    pub(crate) running_uploads: Bulkhead,
}

impl App {
    pub(crate) async fn open(options: Options) -> Result<Self, Error> {
        let schemas = [tables::SCHEMA, accounts::SCHEMA, jobs::SCHEMA];
        let store = Store::open(&options.service.store("chat")?, &schemas).await?;
        if options.new_epoch {
            store.db().renew_epoch().await?;
        }
        let epoch = store.db().identity().epoch;
        let peers = Arc::new(Peers::new(options.service.redis.as_deref(), &epoch)?);
        let presence = Arc::new(Presence::new(Arc::clone(&peers))?);
        let hub = Arc::new(Hub::new(store.clone(), Arc::clone(&peers), Arc::clone(&presence)));
        let writers = Bulkhead::builder(u32::MAX).max_per_key(store.pick(64, 2)).queue(10_000);
        Ok(Self {
            shutdown: Shutdown::default(),
            metrics: Metrics::new("chat", OBJECTIVE),
            accounts: Accounts::new(store.db().clone(), "chat")?,
            objects: options.objects.open(&options.service, "chat").await?,
            history: History::new(store.clone())?,
            receipts: receipts::new(store.clone(), Arc::clone(&hub))?,
            push: Push::new(&options, &store)?,
            limits: Limits {
                messages: RateLimiter::new(options.limit),
                commands: RateLimiter::new(TokenBucket::per_second(20).burst(2000)),
                invitations: RateLimiter::new(TokenBucket::per_hour(2000)),
                uploads: RateLimiter::new(TokenBucket::per_hour(60).burst(20)),
                running_uploads: Bulkhead::builder(64).max_per_key(4).build(),
            },
            writers: writers.max_wait(Duration::from_secs(10)).build(),
            cut_until: watch::Sender::new(Instant::now()),
            options,
            store,
            epoch,
            hub,
            presence,
            peers,
        })
    }

    pub(crate) fn spawn_tasks(self: &Arc<Self>) {
        self.shutdown.spawn(self.receipts.run());
        if let Some(push) = self.push.clone() {
            self.shutdown.spawn(push.run());
        }
        let app = Arc::clone(self);
        self.shutdown.spawn(async move {
            let peers = app.peers.run(|node, news| app.hear(node, news));
            tokio::join!(app.hub.follow(), app.hub.poll(), app.presence.announce(), peers);
        });
    }

    /// Counts an HTTP request, and refuses everybody but members.
    pub(crate) async fn authorize(&self, account: &Account, id: &Id) -> Result<(), Problem> {
        within_limit(self.limits.commands.check(&account.name), "requests")?;
        tables::members::check(&self.store, id, &account.name).await.map(drop)
    }

    /// Waits until a conversation has room for another write. In PostgreSQL, each write holds a connection
    /// while it waits for the conversation's row, so one busy group could take all connections.
    pub(crate) async fn write_permit(&self, id: &Id) -> Result<BulkheadPermit, Problem> {
        self.writers.for_key(id).acquire_async().await.map_err(Problem::unavailable)
    }

    fn hear(&self, node: &str, news: News) {
        match news {
            News::Changed(id) => self.hub.mark_stale(id),
            News::Online(people) => self.presence.add_remote(node, people),
            News::Offline(person) => self.presence.remove_remote(node, person),
            News::Connected => self.presence.announce_now(),
        }
    }
}
