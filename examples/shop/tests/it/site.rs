//! A running shop, with its proxy and a database that can stall and fail.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{mem, thread};

use axum::{Router, serve::ListenerExt};
use sqlx::SqlitePool;
use sqlx::sqlite::{SqliteConnectOptions, SqlitePoolOptions, SqliteSynchronous};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tower_sessions_sqlx_store::SqliteStore;

use crate::history::{CUSTOMERS, History, Transport};
use crate::proxy::Proxy;
use crate::stranger::STRANGER;

/// The shop's timeout in histories with faults.
pub const SHORT_TIMEOUT: Duration = Duration::from_millis(200);

/// Enough for only two to five products, so that some payments are declined halfway.
pub const STARTING_BALANCE: i64 = 5000;

/// The hash of `secret`, with parameters that make it quick to verify.
const PASSWORD_HASH: &str = "$argon2id$v=19$m=8,t=1,p=1$proBWbSi+M0$+l2CJoStz+Z06Pvg1I7V9g";

/// Makes the orders of a customer in `doomed` violate a constraint that only `COMMIT` checks.
const FAILING_COMMITS: &str = "
    CREATE TABLE doomed (customer TEXT);
    CREATE TABLE violations (product TEXT REFERENCES products DEFERRABLE INITIALLY DEFERRED);
    CREATE TRIGGER doom AFTER INSERT ON orders WHEN new.customer IN doomed
    BEGIN INSERT INTO violations VALUES ('no such product'); END";

pub type App = fn(SqlitePool, Duration) -> Router;

pub struct Site {
    pub address: SocketAddr,
    pub transport: Transport,
    pub db: SqlitePool,
    next_stall: Arc<Mutex<Duration>>,
    _proxy: Option<Proxy>,
    _directory: TempDir,
}

impl Site {
    /// Starts the shop, or returns `None` if the history's proxy is not installed.
    pub async fn start(app: App, history: &History) -> Option<Self> {
        let directory = TempDir::new().unwrap();
        let next_stall = Arc::default();
        let db = connect(&directory, Arc::clone(&next_stall)).await;
        fill(&db).await;

        let timeout = if history.has_faults { SHORT_TIMEOUT } else { Duration::from_mins(1) };
        let shop = serve(app(db.clone(), timeout)).await;
        let transport = history.transport;
        let proxy = match transport {
            Transport::Http1 | Transport::Http2 => None,
            Transport::Haproxy => Some(haproxy(shop).await?),
            Transport::Nginx => Some(nginx(shop).await?),
        };

        let address = proxy.as_ref().map_or(shop, |proxy| proxy.address);
        Some(Self { address, transport, db, next_stall, _proxy: proxy, _directory: directory })
    }

    /// Makes the database's next write take this long, in the middle of its transaction.
    pub fn stall(&self, time: Duration) {
        *self.next_stall.lock().unwrap() = time;
    }

    /// Makes the commits of this customer's orders fail while `work` runs.
    pub async fn fail_commits<F: Future>(&self, customer: &str, work: F) -> F::Output {
        let run = |query: &'static str| sqlx::query(query).bind(customer).execute(&self.db);
        run("INSERT INTO doomed VALUES (?)").await.unwrap();
        let output = work.await;
        run("DELETE FROM doomed WHERE customer = ?").await.unwrap();
        output
    }
}

pub async fn connect(directory: &TempDir, next_stall: Arc<Mutex<Duration>>) -> SqlitePool {
    let options = SqliteConnectOptions::new()
        .filename(directory.path().join("shop.db"))
        .create_if_missing(true)
        .synchronous(SqliteSynchronous::Off)
        .busy_timeout(Duration::from_mins(1));

    let pool = SqlitePoolOptions::new().after_connect(move |connection, _| {
        let next_stall = Arc::clone(&next_stall);
        Box::pin(async move {
            // The hook runs on the connection's own thread, so it does not block the runtime.
            connection.lock_handle().await?.set_update_hook(move |_| {
                let stall = mem::take(&mut *next_stall.lock().unwrap());
                thread::sleep(stall);
            });
            Ok(())
        })
    });
    pool.connect_with(options).await.unwrap()
}

pub async fn fill(db: &SqlitePool) {
    for script in [include_str!("../../schema.sql"), FAILING_COMMITS] {
        sqlx::raw_sql(script).execute(db).await.unwrap();
    }
    SqliteStore::new(db.clone()).migrate().await.unwrap();
    for name in CUSTOMERS.into_iter().chain([STRANGER]) {
        let insert = sqlx::query("INSERT INTO customers VALUES (?, ?, ?)");
        insert.bind(name).bind(PASSWORD_HASH).bind(STARTING_BALANCE).execute(db).await.unwrap();
    }
}

async fn serve(app: Router) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let listener = listener.tap_io(|socket| _ = socket.set_nodelay(true));
    let app = app.into_make_service_with_connect_info::<SocketAddr>();
    tokio::spawn(async { axum::serve(listener, app).await });
    address
}

async fn haproxy(shop: SocketAddr) -> Option<Proxy> {
    Proxy::haproxy(&format!("option forwardfor\n server shop {shop} proto h2")).await
}

async fn nginx(shop: SocketAddr) -> Option<Proxy> {
    let config = |address| {
        format!(
            "server {{
                listen {address};
                location / {{
                    proxy_pass http://{shop};
                    proxy_set_header Host $http_host;
                    proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
                    proxy_http_version 1.1;
                    proxy_set_header Upgrade $http_upgrade;
                    proxy_set_header Connection upgrade;
                }}
            }}"
        )
    };
    Proxy::nginx(config).await
}
