use std::{env, error::Error, net::SocketAddr, time::Duration};

use tower_sessions::ExpiredDeletion;
use tower_sessions_sqlx_store::SqliteStore;

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let db = sqlx::SqlitePool::connect("sqlite:shop.db?mode=rwc").await?;
    sqlx::raw_sql(include_str!("../schema.sql")).execute(&db).await?;
    let add_ada = sqlx::query("INSERT OR IGNORE INTO customers VALUES ('ada', ?, 10000)");
    add_ada.bind(password_auth::generate_hash("secret")).execute(&db).await?;

    let sessions = SqliteStore::new(db.clone());
    sessions.migrate().await?;
    tokio::spawn(async move {
        loop {
            tokio::time::sleep(Duration::from_mins(1)).await;
            _ = sessions.delete_expired().await; // after a failure, the next round deletes them
        }
    });

    let app = shop::app(db, Duration::from_secs(30));
    let address = env::var("LISTEN").unwrap_or("127.0.0.1:3000".into());
    let listener = tokio::net::TcpListener::bind(address).await?;
    println!("ready on http://{}", listener.local_addr()?);
    Ok(axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>()).await?)
}
