//! Runs what the pages and the guide tell users to do in other programs, with those programs.

#![cfg(unix)]

mod javascript;
mod memcached;
mod nginx;
mod postgres;
mod process;
mod redis;
