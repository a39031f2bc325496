//! Writes that return at once, and reach a store later in batches.
//!
//! Implement [`Store`] for your database, file, or service, and put a [`WriteBehind`] in front of it.
//!
//! ```
//! # mod voussoir { pub mod cache { pub use voussoir_cache::*; } }
//! use std::io;
//! use voussoir::cache::write_behind::{BatchError, Store, Write, WriteBehind};
//!
//! struct Database;
//!
//! impl Store<u32, String> for Database {
//!     type Error = io::Error;
//!
//!     async fn read(&self, id: &u32) -> io::Result<Option<String>> {
//!         Ok(None) // your query
//!     }
//!
//!     async fn write_batch(&self, writes: &[Write<u32, String>]) -> Result<(), BatchError<io::Error>> {
//!         for write in writes {
//!             match &write.value {
//!                 Some(name) => println!("set {} to {name}", write.key),
//!                 None => println!("delete {}", write.key),
//!             }
//!         }
//!         Ok(())
//!     }
//! }
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
//! let names = WriteBehind::builder().build(Database)?;
//! tokio::spawn(names.run());
//!
//! names.put(7, "Ada".to_owned())?;
//! assert_eq!(names.get(&7).await?.as_deref(), Some("Ada")); // not in the database yet
//!
//! assert!(names.flush().await); // before the program ends
//! # Ok(()) }
//! ```
//!
//! # What write-behind guarantees
//!
//! * **Order**: changes of a key reach the store in the order in which they were made. A change replaces a waiting
//!   change of its key. Changes of different keys have no order. After an error or a dropped future, the store must
//!   not complete that write later, or it could replace a newer one.
//! * **At least once**: a change is retried until the store accepts it or its attempts are used up. A
//!   write may be repeated, so it must be idempotent.
//! * **No silent loss**: every change is written, replaced by a later change of its key, or reported to
//!   the observer.
//!
//! Pending changes are only in memory: they are lost if the process is killed.

mod builder;
mod handle;
mod queue;
mod store;

pub use builder::WriteBehindBuilder;
pub use handle::WriteBehind;
pub use queue::{QueueFull, WriteStats};
pub use store::{BatchError, Store, Write};
