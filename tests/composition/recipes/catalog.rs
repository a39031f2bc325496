//! The catalog in the guide's chapter "Suggest as you type". Its `tests` replace the placeholder
//! for the database with one that is slow and can fail.

mod tests;

use std::array;
use std::collections::HashSet;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Mutex, RwLock};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use voussoir::trie::{LiveSearchBox, SearchBox, SearchName};

use self::tests::Database;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

#[derive(Clone)]
struct Product {
    title: String,
    /// The brand and any synonyms.
    keywords: String,
    sales: u64,
}

impl Product {
    fn name(&self) -> SearchName {
        SearchName::with_keywords(&self.title, &self.keywords)
    }
}

struct Catalog {
    database: Arc<Database>,
    products: LiveSearchBox,
    sold_out: RwLock<HashSet<u64>>,
    row_locks: [Mutex<()>; 64],
}

impl Catalog {
    async fn start(database: Arc<Database>) -> Result<Arc<Self>> {
        let catalog = Arc::new(Self {
            database,
            products: LiveSearchBox::default(),
            sold_out: RwLock::default(),
            row_locks: array::from_fn(|_| Mutex::new(())),
        });
        catalog.reload().await?;
        catalog.load_sold_out().await?;

        let this = Arc::clone(&catalog);
        tokio::spawn(async move {
            let products = repeat(Duration::from_mins(1), || this.reload());
            let stock = repeat(Duration::from_secs(2), || this.load_sold_out());
            tokio::join!(products, stock)
        });
        Ok(catalog)
    }

    async fn search(&self, typed: &str) -> Vec<(u64, String)> {
        let sold_out = self.sold_out.read().await;
        let products = self.products.reader();
        let hits = products.suggest_if(typed, |id| !sold_out.contains(&id));
        hits.take(10).map(|hit| (hit.payload(), hit.display())).collect()
    }

    /// Saves a product, or deletes it if `product` is `None`.
    async fn save(self: &Arc<Self>, id: u64, product: Option<Product>) -> Result<()> {
        let this = Arc::clone(self);
        // If the client hangs up, its handler is dropped, but this task still makes both changes.
        let task = tokio::spawn(async move {
            // Two changes of one row must reach the database and the search box in the same order.
            let _row = this.row_locks[(id % 64) as usize].lock().await;
            this.database.commit(id, product.clone()).await?;

            let products = this.products.clone();
            let change = move || match product {
                Some(product) => products.upsert(id, [product.name()], product.sales),
                None => products.remove(id).map(drop),
            };
            Ok(spawn_blocking(change).await??)
        });
        task.await?
    }

    async fn reload(&self) -> Result<()> {
        // Start before the query, so that a product that is deleted meanwhile stays deleted.
        let reload = self.products.start_reload();
        let table = self.database.products().await?;

        let rows = table.into_iter().map(|(id, product)| (id, product.name(), product.sales));
        Ok(spawn_blocking(move || reload.finish(SearchBox::build(rows)?)).await??)
    }

    async fn load_sold_out(&self) -> Result<()> {
        let ids = self.database.sold_out().await?;
        *self.sold_out.write().await = ids;
        Ok(())
    }
}

async fn repeat<F: Future<Output = Result<()>>>(pause: Duration, job: impl Fn() -> F) {
    loop {
        sleep(pause).await;
        if let Err(error) = job().await {
            eprintln!("cannot refresh the catalog: {error}");
        }
    }
}
