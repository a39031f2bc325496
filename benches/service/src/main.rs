//! Compares an HTTP service that uses voussoir with the same service that uses similar crates.
//!
//! ```sh
//! cd benches
//! cargo run --release -p voussoir-benches-service
//! ```
//!
//! The service limits requests by API key with two plans, looks up users through a cache, and asks
//! a partner for prices with a timeout, retries, and a circuit breaker.
//!
//! The program starts each service as a separate process, sends requests to them in turn, and
//! prints how many requests they answer per CPU second. Only the services' own CPU time counts. The
//! load generator and the partner both run in the parent process.
//!
//! It then measures what a `BulkheadLayer` costs, with and without keys, compared with the same
//! service without that layer.

#[cfg(feature = "voussoir")]
mod with_bulkhead;
#[cfg(feature = "peers")]
mod with_peers;
#[cfg(feature = "voussoir")]
mod with_voussoir;

use std::fmt::Debug;
use std::io;

use axum::Router;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tokio::net::TcpListener;
use voussoir_benches_service::{Error, compare_services, compare_variants};

/// The API key with the larger limit.
const PRO_KEY: &str = "key-0";

/// Simulates a database.
async fn find_user(id: u32) -> io::Result<String> {
    Ok(format!("user {id}"))
}

/// An error that a handler returns as status 503.
struct Failure(String);

impl<E: Debug> From<E> for Failure {
    fn from(error: E) -> Self {
        Self(format!("{error:?}"))
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        (StatusCode::SERVICE_UNAVAILABLE, self.0).into_response()
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let mut arguments = std::env::args().skip(1);
    let Some(name) = arguments.next() else { return compare().await };
    let address = arguments.next().ok_or("the address to listen on is missing")?;
    let partner = arguments.next().ok_or("the address of the partner is missing")?;

    let service: Router = match name.as_str() {
        #[cfg(feature = "voussoir")]
        "voussoir" => with_voussoir::router(partner)?,
        #[cfg(feature = "voussoir")]
        "bulkhead" => with_voussoir::router(partner)?.layer(with_bulkhead::plain()),
        #[cfg(feature = "voussoir")]
        "bulkhead-by-key" => with_voussoir::router(partner)?.layer(with_bulkhead::by_key()),
        #[cfg(feature = "peers")]
        "peers" => with_peers::router(partner)?,
        _ => return Err(format!("unknown service: {name}").into()),
    };

    Ok(axum::serve(TcpListener::bind(address).await?, service).await?)
}

/// Measures both services and prints the results.
async fn compare() -> Result<(), Error> {
    for path in ["/users/", "/price"] {
        let [ours, theirs] = compare_services(&std::env::current_exe()?, path).await?;
        println!(
            "{path}: {ours:.0} requests per second of processor time with voussoir, \
             {theirs:.0} with the peers; median ratio {:.2}",
            ours / theirs
        );
    }

    for name in ["bulkhead", "bulkhead-by-key"] {
        let [with, without] =
            compare_variants(&std::env::current_exe()?, [name, "voussoir"], "/users/").await?;
        println!(
            "{name}: {with:.0} requests per CPU second with the layer, {without:.0} without; \
             median ratio {:.2}",
            with / without
        );
    }
    Ok(())
}
