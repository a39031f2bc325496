//! Tests the documentation's advice for other programs, such as nginx and PostgreSQL, against the
//! real programs.

#![cfg(unix)]

mod javascript;
mod memcached;
mod nginx;
mod postgres;
mod process;
mod redis;
