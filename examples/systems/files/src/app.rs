//! The state that all requests share.

use bytes::Bytes;
use common::{Broadcast, Error, Objects, Shutdown, Store};
use voussoir::cache::Cache;

use crate::chunks;
use crate::limits::Limits;
use crate::options::Options;
use crate::tables::{self, write::Terms};

/// The memory of a cached chunk beside its bytes. It also bounds the number of tiny chunks.
const ENTRY_WEIGHT: u64 = 512;

pub(crate) struct App {
    pub(crate) shutdown: Shutdown,
    pub(crate) store: Store,
    pub(crate) epoch: String,
    pub(crate) terms: Terms,
    pub(crate) objects: Objects,
    /// Chunks that have matched their hash, by the name of their object.
    pub(crate) cache: Cache<String, Bytes>,
    pub(crate) limits: Limits,
    /// Wakes the devices of a user after a change.
    pub(crate) changes: Broadcast<String>,
}

impl App {
    pub(crate) async fn open(options: &Options) -> Result<Self, Error> {
        let store = tables::open(&options.service.store("files")?).await?;
        if options.new_epoch {
            store.db().renew_epoch().await?;
        }
        let weigh = |_: &String, chunk: &Bytes| ENTRY_WEIGHT.max(chunk.len() as u64);
        let shutdown = Shutdown::default();
        let channel = format!("files:{}", store.db().identity().id);
        Ok(Self {
            epoch: store.db().identity().epoch,
            terms: options.into(),
            objects: options.objects.open(&options.service, store.db(), chunks::LAYOUT).await?,
            cache: Cache::builder(options.cache).weigher(weigh).build()?,
            limits: Limits::new(options.limit, &store),
            changes: Broadcast::open(options.service.redis.as_deref(), &channel, &shutdown)?,
            shutdown,
            store,
        })
    }
}
