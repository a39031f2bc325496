//! The state that all requests share.

use bytes::Bytes;
use common::{Error, Objects, Shutdown, Store};
use voussoir::cache::Cache;

use crate::limits::Limits;
use crate::news::News;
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
    pub(crate) news: News,
}

impl App {
    pub(crate) async fn open(options: &Options) -> Result<Self, Error> {
        let store = tables::open(&options.service.store("files")?).await?;
        if options.new_epoch {
            store.db().renew_epoch().await?;
        }
        let weigh = |_: &String, chunk: &Bytes| ENTRY_WEIGHT.max(chunk.len() as u64);
        Ok(Self {
            shutdown: Shutdown::default(),
            epoch: store.db().identity().epoch,
            terms: options.into(),
            objects: options.objects.open(&options.service, "files").await?,
            cache: Cache::builder(options.cache).weigher(weigh).build()?,
            limits: Limits::new(options.limit, &store),
            news: News::new(options.service.redis.as_deref())?,
            store,
        })
    }
}
