//! The state that all requests and sockets share, and its background tasks.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use common::accounts::{self, Account, Accounts};
use common::broadcast::Event;
use common::jobs::Jobs;
use common::objects::Objects;
use common::problem::within_limit;
use common::quota::{self, Quota};
use common::{Error, Metrics, Objective, Problem, Shutdown, Store, jobs};
use tokio::sync::watch;
use tokio::time::Instant;
use voussoir::breaker::{Bulkhead, BulkheadPermit};
use voussoir::ratelimit::{RateLimiter, TokenBucket};

use crate::attachments;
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
    pub(crate) quota: Quota,
    pub(crate) jobs: Jobs,
    pub(crate) hub: Arc<Hub>,
    pub(crate) presence: Arc<Presence>,
    pub(crate) history: History,
    pub(crate) receipts: Receipts,
    pub(crate) push: Option<Push>,
    pub(crate) limits: Limits,
    /// The end of the outage that the demo has asked for.
    pub(crate) cut_until: watch::Sender<Instant>,
    peers: Peers,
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
        let schemas = [tables::SCHEMA, accounts::SCHEMA, jobs::SCHEMA, quota::SCHEMA];
        let store = Store::open(&options.service.store("chat")?, &schemas).await?;
        if options.new_epoch {
            store.db().renew_epoch().await?;
        }
        let epoch = store.db().identity().epoch;
        let shutdown = Shutdown::default();
        let peers =
            Peers::open(options.service.redis.as_deref(), &format!("chat:{epoch}"), &shutdown)?;
        let presence = Arc::new(Presence::new(peers.clone())?);
        let hub = Arc::new(Hub::new(store.clone(), peers.clone(), Arc::clone(&presence)));
        let writers = Bulkhead::builder(u32::MAX).max_per_key(store.pick(64, 2)).queue(10_000);
        Ok(Self {
            metrics: Metrics::new("chat", OBJECTIVE),
            accounts: Accounts::new(store.db().clone(), "chat")?,
            objects: options
                .objects
                .open(&options.service, store.db(), attachments::LAYOUT)
                .await?,
            quota: Quota::new(options.quota),
            jobs: Jobs::start(store.db(), &shutdown),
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
            shutdown,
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
            push.spawn(&self.jobs);
        }
        let app = Arc::clone(self);
        self.shutdown.spawn(async move {
            tokio::join!(app.hub.follow(), app.hub.poll(), app.presence.announce(), app.listen());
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

    async fn listen(&self) {
        let mut events = self.peers.subscribe();
        // The relay may have connected before this subscription, which then never sees its first `Lost`.
        self.peers.send(News::Connected);

        loop {
            match events.next().await {
                Event::Local(_) => {}
                Event::Remote { hint, node } => self.hear(&node.to_string(), hint),
                // The hub polls for missed messages anyway.
                Event::Lost => {
                    self.peers.send(News::Connected);
                    self.presence.announce_now();
                }
            }
        }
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
