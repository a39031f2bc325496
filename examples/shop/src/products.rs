//! The list of products, which all visitors read from one cache, even if they have signed in.

use std::{sync::Arc, time::Duration};

use axum::{Extension, response::Html, response::Result};
use voussoir::cache::Cache;

use crate::{internal_error, page};

/// The name of each product, and its price in cents.
type Products = Arc<[(String, i64)]>;

#[derive(Clone)]
pub struct Catalog {
    db: sqlx::SqlitePool,
    cache: Cache<(), Products>,
}

impl Catalog {
    pub fn new(db: sqlx::SqlitePool) -> Self {
        let cache = Cache::builder(1).ttl(Duration::from_mins(1));
        Self { db, cache: cache.build().expect("valid options") }
    }

    /// Returns the products. When the list has expired, concurrent requests share one query.
    pub async fn products(self) -> Result<Products> {
        let query = sqlx::query_as("SELECT name, price FROM products ORDER BY name");
        let load = |()| async move { query.fetch_all(&self.db).await.map(Arc::from) };
        self.cache.get_or_load_async(&(), load).await.map_err(internal_error)
    }
}

pub async fn show(Extension(catalog): Extension<Catalog>) -> Result<Html<String>> {
    let mut items = String::new();
    for (name, price) in catalog.products().await?.iter() {
        items += &format!("<li>{}: {price} cents</li>", html_escape::encode_text(name));
    }
    Ok(page(&format!("<ul>{items}</ul>")))
}
