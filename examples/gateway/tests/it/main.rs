//! Tests of a whole gateway between real clients and servers.

mod auth;
mod balance;
mod cache;
mod console;
mod dashboard;
mod lifecycle;
mod limits;
mod proxy;
mod reload;
mod resilience;
#[cfg(unix)]
mod restart;
mod routes;
mod slow_readers;
mod support;
mod tls;
