//! Limits for requests by method, path, header, or tenant, read from a configuration.
//!
//! ```
//! # mod voussoir { pub use voussoir_ratelimit as ratelimit; }
//! use voussoir::ratelimit::client_key::ClientKey;
//! use voussoir::ratelimit::rules::{Rule, RuleKey, RuleLimiter, RuleOrder, RuleRequest, RuleSet};
//!
//! let login = Rule::new("login", "5/min".parse()?, RuleKey::client())
//!     .method("POST")
//!     .path("/login".parse()?);
//! let api = Rule::new("api", "100/s".parse()?, RuleKey::header("x-api-key")).path("/api/*".parse()?);
//! let limiter = RuleLimiter::builder(RuleSet::new(RuleOrder::FirstMatch, [login, api])?).build()?;
//!
//! // `RateLimitLayer` of `voussoir-tower` does this for HTTP requests.
//! struct Login(ClientKey);
//! impl RuleRequest for Login {
//!     fn method(&self) -> &str { "POST" }
//!     fn path(&self) -> &str { "/login" }
//!     fn client(&self) -> Option<ClientKey> { Some(self.0) }
//! }
//!
//! let request = Login(ClientKey::new("203.0.113.7".parse()?));
//! let decision = limiter.check(&request);
//! assert!(decision.is_allowed());
//! assert_eq!(limiter.rule(&decision).map(Rule::name), Some("login"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Configuration
//!
//! With the feature `serde`, you can read a [`RuleSet`] from TOML, JSON, and other formats. Unknown
//! fields are errors.
//!
//! ```toml
//! order = "first_match"              # or "all_match"
//!
//! [[rules]]
//! name = "login"                     # required and unique, 1 to 128 printable ASCII characters
//! limit = "5/min burst 10"           # required, see `Limit`
//! key = "client"                     # required, see `RuleKey`
//! methods = ["POST"]                 # default: any method
//! path = "/login"                    # default: any path, see `PathPattern`
//!
//! [[rules]]
//! name = "free tenants"
//! limit = "1000/h"
//! key = "attribute:tenant+segment:project"
//! path = "/projects/{project}/*"
//! headers = { x-plan = "free" }      # the request must have all of these
//! attributes = { region = "eu" }     # the request must have all of these
//! missing = "refuse"                 # requests without the key: "share" (default), "refuse", or "skip"
//! shadow = true                      # only report denials, default: false
//! max_keys = 10000                   # default: 100,000
//! ```
//!
//! # Which rule decides?
//!
//! A rule applies to a request if its methods, path, headers, and attributes all match.
//!
//! * With [`RuleOrder::FirstMatch`], the first rule that applies decides alone. Write specific
//!   rules before general ones. A rule that can never be reached is an error.
//! * With [`RuleOrder::AllMatch`], every rule that applies must allow the request. If one denies
//!   it, no rule counts it.
//!
//! If no rule applies, the request is allowed.
//!
//! To try out a limit before you enforce it, make it a **shadow rule**. It decides on requests and
//! reports to the [observer](crate::observe), but never denies a request or hides the rules after
//! it.
//!
//! # Security
//!
//! * A rule also applies to other spellings of its path, such as `//login`, `/%6Cogin`, and
//!   `/x/../login`. See [`PathPattern`] for the exceptions.
//! * Rules believe what the request says. If you limit by an API key that nobody has checked, a
//!   client gets a new limit with every key it invents.
//! * Keys are stored as 64-bit hashes with a secret. Among a million keys, two share a limit with a
//!   probability of 3 in 10^8, and clients cannot cause that.

#![cfg(feature = "std")]

mod decision;
mod key;
mod limiter;
mod path;
mod request;
mod rule;
mod set;

pub use decision::RuleDecision;
pub use key::RuleKey;
pub use limiter::RuleLimiter;
pub use limiter::builder::RuleLimiterBuilder;
pub use path::{PathError, PathPattern};
pub use request::RuleRequest;
pub use rule::{MissingKey, Rule};
pub(crate) use set::RuleMatch;
pub use set::{RuleOrder, RuleSet, RuleSetError};
