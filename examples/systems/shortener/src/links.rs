//! Finds, creates, and changes links, and tells the other nodes about changes.

use std::sync::Arc;

use common::channel::{Channel, Message};
use common::jobs::{Jobs, QueueOptions};
use common::time::now;
use common::{Error, Problem, Store};

use crate::check::is_code;
use crate::codes::Codes;
use crate::link::Link;
use crate::memory::{Found, Memory};
use crate::tables::links::{self, Announce};

/// The number of taken codes after which a node gives up.
const ATTEMPTS: usize = 100;

/// The links of all nodes.
pub(crate) struct Links {
    store: Store,
    memory: Memory,
    codes: Codes,
    jobs: Jobs,
    channel: Channel,
}

impl Links {
    pub(crate) async fn open(store: Store, jobs: Jobs, channel: Channel) -> Result<Self, Error> {
        let codes = Codes::open(store.clone()).await?;
        Ok(Self { store, memory: Memory::new()?, codes, jobs, channel })
    }

    /// Returns the link with a name, which may have expired.
    pub(crate) async fn find(&self, name: &str) -> Result<Found, Problem> {
        let load = || {
            let store = self.store.clone();
            let name = name.to_owned();
            async move { Ok(links::find(store.pool(), &name).await?.map(Arc::new)) }
        };
        self.memory.find(name, load).await.map_err(Problem::unavailable)
    }

    /// Creates a link, and returns it when it is on the disk. A link without an alias gets a code of this length.
    /// Returns `None` if the alias is taken.
    pub(crate) async fn create(&self, link: Link, length: u32) -> Result<Option<Link>, Problem> {
        let random = getrandom::u64().map_err(Problem::unavailable)?;
        // Ids begin with the time, so that new links are neighbors in the index.
        let mut link = Link { id: format!("{:x}.{random:x}", now()), created_at: now(), ..link };
        if !link.code.is_empty() {
            let (new, now) = (link.clone(), self.store.now().await?);
            let is_free = move |old: &Link| {
                old.expires_at.is_some_and(|end| end <= now) && (link.by_team || !old.by_team)
            };
            let take = move |old: Option<Link>| old.filter(|old| !is_free(old)).or(Some(new));
            return Ok(self.change(link.name(), take).await?.then_some(link));
        }
        // Somebody may have chosen a code as an alias.
        for _ in 0..ATTEMPTS {
            link.code = self.codes.next(length).await.map_err(Problem::unavailable)?;
            let new = link.clone();
            let save = self.store.write(|db| Box::pin(async move { links::save(db, &new).await }));
            if is_code(&link.code) && save.await? {
                return Ok(Some(link));
            }
        }
        Err(Problem::unavailable(format!("found no free code of {length} characters")))
    }

    /// Replaces the link with a name by the result of `change`, in one transaction. `None` stands for no link.
    /// Returns whether something has changed.
    pub(crate) async fn change(
        &self,
        name: String,
        change: impl FnOnce(Option<Link>) -> Option<Link> + Send + 'static,
    ) -> Result<bool, Problem> {
        let key = name.clone();
        let write = self.store.write(|db| {
            Box::pin(async move {
                let old = links::lock(db, &name).await?;
                let new = change(old.clone());
                Ok(old != new && links::replace(db, old.as_ref(), new.as_ref()).await?)
            })
        });
        let has_changed = write.await?;
        self.memory.0.remove(&key);
        Ok(has_changed)
    }

    /// Tells the other nodes which links have changed, and forgets the links that they have changed.
    pub(crate) async fn follow(&self) {
        let channel = self.channel.clone();
        self.jobs.spawn(QueueOptions::default(), move |Announce(name), _| {
            let channel = channel.clone();
            async move { Ok(channel.send(&name).await?) }
        });

        let listen = self.channel.listen(|message| match message {
            Message::Text(name) => drop(self.memory.0.remove(&name)),
            Message::Missed => self.memory.0.clear(),
        });
        listen.await;
    }
}
