use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::{Catalog, Product, Result};

const ROWS: u64 = 200;

/// How long the rows of the whole table take to arrive.
const TRANSFER: Duration = Duration::from_secs(3);

/// Long enough for each process to start and finish a reload.
const NEXT_RELOAD: Duration = Duration::from_secs(70);

/// A database whose requests and replies each take a random time, so that they pass each other.
pub(super) struct Database(Mutex<Server>);

struct Server {
    table: BTreeMap<u64, Product>,
    sold_out: HashSet<u64>,
    loses_replies: bool,
    random: Rng,
}

impl Database {
    fn new() -> Arc<Self> {
        Arc::new(Self(Mutex::new(Server {
            table: (0..ROWS).map(|id| (id, product(id))).collect(),
            sold_out: HashSet::new(),
            loses_replies: false,
            random: Rng::with_seed(test_support::seed()),
        })))
    }

    pub(super) async fn products(&self) -> Result<BTreeMap<u64, Product>> {
        let table = self.query(|server| server.table.clone()).await?;
        sleep(TRANSFER).await;
        Ok(table)
    }

    pub(super) async fn sold_out(&self) -> Result<HashSet<u64>> {
        self.query(|server| server.sold_out.clone()).await
    }

    pub(super) async fn commit(&self, id: u64, product: Option<Product>) -> Result<()> {
        let write = |server: &mut Server| match product {
            Some(product) => server.table.insert(id, product),
            None => server.table.remove(&id),
        };
        self.query(write).await.map(drop)
    }

    async fn query<T>(&self, run: impl FnOnce(&mut Server) -> T) -> Result<T> {
        let delay = || Duration::from_millis(self.server().random.u64(1..20));
        sleep(delay()).await;
        let reply = run(&mut self.server());
        sleep(delay()).await;
        if self.server().loses_replies { Err("connection reset".into()) } else { Ok(reply) }
    }

    fn server(&self) -> MutexGuard<'_, Server> {
        self.0.lock().unwrap()
    }
}

fn product(number: u64) -> Product {
    Product { title: format!("Lamp {number}"), keywords: format!("brand{number}x"), sales: number }
}

async fn start(database: &Arc<Database>) -> Arc<Catalog> {
    Catalog::start(Arc::clone(database)).await.unwrap()
}

/// Returns the ids of the rows in which the search box differs from the table.
fn wrong_rows(catalog: &Catalog) -> BTreeSet<u64> {
    let reader = catalog.products.reader();
    let shown = reader.suggest("").map(|hit| (hit.payload(), hit.display(), hit.weight()));
    let shown: BTreeSet<_> = shown.collect();

    let table = catalog.database.server().table.clone();
    let stored = table.iter().map(|(&id, product)| (id, product.title.clone(), product.sales));
    let stored = stored.collect();
    let lacks_keywords = table.iter().filter(|&(&id, product)| {
        let mut hits = reader.suggest_if(&product.keywords, |shown| shown == id);
        hits.next().is_none_or(|hit| hit.distance() > 0)
    });

    let different = shown.symmetric_difference(&stored).map(|row| row.0);
    different.chain(lacks_keywords.map(|(&id, _)| id)).collect()
}

#[track_caller]
fn assert_equals_the_table(catalog: &Catalog) {
    assert_eq!(wrong_rows(catalog), BTreeSet::new(), "seed {}", test_support::seed());
}

/// The control for `Catalog::save`, with neither a task nor a lock.
async fn save_directly(catalog: &Catalog, id: u64, product: Option<Product>) -> Result<()> {
    catalog.database.commit(id, product.clone()).await?;
    let sales = product.as_ref().map_or(0, |product| product.sales);
    Ok(catalog.products.upsert(id, product.map(|product| product.name()), sales)?)
}

#[test]
fn the_guide_shows_the_tested_catalog() {
    let file = include_str!("../catalog.rs");
    let program = &file[file.find("type Result").unwrap()..];
    assert!(include_str!("../../../../src/guide/suggest.md").contains(program));
}

#[tokio::test(start_paused = true)]
async fn both_processes_of_a_deploy_catch_up_with_each_other() {
    let database = Database::new();
    let old = start(&database).await;
    let new = start(&database).await;
    for id in 0..20 {
        old.save(id, None).await.unwrap();
        new.save(ROWS - 10 + id, Some(product(1_000 + id))).await.unwrap();
    }
    assert_eq!([wrong_rows(&old).len(), wrong_rows(&new).len()], [20, 20]);

    sleep(NEXT_RELOAD).await;
    assert_equals_the_table(&old);
    assert_equals_the_table(&new);
}

#[tokio::test(start_paused = true)]
async fn a_hang_up_does_not_tear_a_change() {
    let catalog = start(&Database::new()).await;
    let patience = |id| Duration::from_millis(id % 40);

    for id in 0..80 {
        _ = timeout(patience(id), catalog.save(id, None)).await;
    }
    sleep(Duration::from_secs(1)).await;
    assert_equals_the_table(&catalog);

    for id in 80..160 {
        _ = timeout(patience(id), save_directly(&catalog, id, None)).await;
    }
    assert!(!wrong_rows(&catalog).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_save_that_meets_a_delete_ends_as_in_the_table() {
    let catalog = start(&Database::new()).await;
    let changes = || (0..100).flat_map(|id| [(id, Some(product(1_000 + id))), (id, None)]);

    let results = join_all(changes().map(|(id, product)| catalog.save(id, product))).await;
    assert!(results.iter().all(Result::is_ok));
    assert_equals_the_table(&catalog);

    join_all(changes().map(|(id, product)| save_directly(&catalog, id, product))).await;
    assert!(!wrong_rows(&catalog).is_empty());
}

#[tokio::test(start_paused = true)]
async fn products_that_are_deleted_during_a_reload_stay_deleted() {
    let catalog = start(&Database::new()).await;
    let delete = async |first| {
        sleep(TRANSFER / 2).await;
        for id in first..first + 20 {
            catalog.save(id, None).await.unwrap();
        }
    };

    let (reloaded, ()) = tokio::join!(catalog.reload(), delete(0));
    reloaded.unwrap();
    assert_equals_the_table(&catalog);

    // The control starts its reload only after the query.
    let (table, ()) = tokio::join!(catalog.database.products(), delete(20));
    let rows = table.unwrap().into_iter().map(|(id, product)| (id, product.name(), product.sales));
    catalog.products.start_reload().finish(super::SearchBox::build(rows).unwrap()).unwrap();
    assert!(wrong_rows(&catalog).into_iter().eq(20..40));
}

#[tokio::test(start_paused = true)]
async fn the_first_reload_after_an_outage_finds_a_commit_without_a_reply() {
    let database = Database::new();
    let catalog = start(&database).await;

    database.server().loses_replies = true;
    catalog.save(7, None).await.unwrap_err();
    sleep(NEXT_RELOAD).await;
    assert_eq!(wrong_rows(&catalog), BTreeSet::from([7]));

    database.server().loses_replies = false;
    sleep(NEXT_RELOAD).await;
    assert_equals_the_table(&catalog);
}

#[tokio::test(start_paused = true)]
async fn a_product_gives_way_to_its_alternatives_while_it_is_sold_out() {
    let database = Database::new();
    let catalog = start(&database).await;
    let scarf = |color| Product { title: format!("{color} wool scarf"), ..product(0) };
    catalog.save(1, Some(scarf("Red"))).await.unwrap();
    catalog.save(2, Some(scarf("Blue"))).await.unwrap();

    for (sold_out, id, title) in [([1], 2, "Blue wool scarf"), ([3], 1, "Red wool scarf")] {
        database.server().sold_out = sold_out.into();
        sleep(Duration::from_secs(3)).await;
        assert_eq!(catalog.search("red wool scarf").await, [(id, title.to_owned())]);
    }
}
