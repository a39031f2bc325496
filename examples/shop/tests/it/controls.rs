//! The shop's routes with other layers: without ours, and with ours in the wrong order.

use std::time::Duration;

use axum::routing::{get, post};
use axum::{Extension, Router, middleware::map_request, middleware::map_response};
use axum_login::AuthManagerLayerBuilder;
use shop::accounts::{self, Customer, Customers};
use shop::{cache_control, errors, orders, products};
use sqlx::{Sqlite, SqlitePool};
use tower_http::compression::CompressionLayer;
use tower_http::cors::{Any, CorsLayer};
use tower_http::services::ServeDir;
use tower_sessions::{MemoryStore, SessionManagerLayer};
use voussoir::tower::{IdempotencyLayer, IdempotencyTable};

pub fn without_our_layers(db: SqlitePool, _timeout: Duration) -> Router {
    Routes::new().behind_other_middleware(db)
}

pub fn with_transaction_in_front(db: SqlitePool, _timeout: Duration) -> Router {
    let once = IdempotencyLayer::by_key(IdempotencyTable::new(1 << 24, 1 << 22), |request| {
        Some(request.extensions.get::<Customer>()?.name.as_str().into())
    });

    let mut routes = Routes::new();
    routes.orders = routes.orders.route_layer(once);
    routes.behind_other_middleware(db)
}

type State = axum_sqlx_tx::State<Sqlite>;

struct Routes {
    public: Router<State>,
    login: Router<State>,
    orders: Router<State>,
}

impl Routes {
    fn new() -> Self {
        Self {
            public: Router::new()
                .route("/products", get(products::show))
                .fallback_service(ServeDir::new("static"))
                .layer(cache_control("max-age=60")),
            login: Router::new().route("/login", get(accounts::form).post(accounts::sign_in)),
            orders: Router::new()
                .route("/account", get(accounts::show))
                .route("/checkout", get(orders::checkout))
                .route("/orders", post(orders::pay)),
        }
    }

    fn behind_other_middleware(self, db: SqlitePool) -> Router {
        let catalog = Extension(products::Catalog::new(db.clone()));
        let (state, transaction) = orders::Tx::setup(db.clone());
        let sessions = SessionManagerLayer::new(MemoryStore::default());
        let sessions = AuthManagerLayerBuilder::new(Customers(db), sessions).build();

        let orders = self.orders.route_layer((map_request(accounts::authenticate), transaction));
        let private = self.login.merge(orders).route_layer((cache_control("no-store"), sessions));
        let cors = CorsLayer::new().allow_origin(Any);
        let outer = (cors, CompressionLayer::new(), map_response(errors::explain), catalog);
        self.public.merge(private).layer(outer).with_state(state)
    }
}
