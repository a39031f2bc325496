//! A randomized search for requests with which an attacker can mislead the server layers. It writes
//! raw bytes to real servers, so the servers' own parsers decide what each request means.

mod raw_request;
mod route_limits;
