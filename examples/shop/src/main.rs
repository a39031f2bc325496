use std::{error::Error, net::SocketAddr, time::Duration};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let db = sqlx::SqlitePool::connect("sqlite:shop.db?mode=rwc").await?;
    sqlx::raw_sql(include_str!("../schema.sql")).execute(&db).await?;
    let add_ada = sqlx::query("INSERT OR IGNORE INTO customers VALUES ('ada', ?, 10000)");
    add_ada.bind(password_auth::generate_hash("secret")).execute(&db).await?;

    let app = shop::app(db, Duration::from_secs(5));
    let listener = tokio::net::TcpListener::bind("127.0.0.1:3000").await?;
    println!("ready on http://localhost:3000");
    Ok(axum::serve(listener, app.into_make_service_with_connect_info::<SocketAddr>()).await?)
}
