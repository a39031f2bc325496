//! Stores which messages were delivered. A message to 500 people causes 500 receipts, so they wait for each
//! other and share a statement. If a crash loses a receipt, the next connection of the app repeats it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use common::{Error, Store};
use futures_util::{StreamExt, TryStreamExt, stream};
use voussoir::cache::write_behind::{self, BatchError, Write, WriteBehind};

use crate::hub::Hub;
use crate::id::Id;
use crate::tables::members;

/// The highest number that each receiver has confirmed.
pub(crate) type Receipts = WriteBehind<Receiver, i64>;

#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Receiver {
    pub(crate) id: Id,
    pub(crate) person: String,
}

pub(crate) fn new(store: Store, hub: Arc<Hub>) -> Result<Receipts, Error> {
    let receipts = WriteBehind::builder().interval(Duration::from_millis(250)).batch_size(4096);
    // The receipt of a slow device must not replace that of a fast one.
    let receipts = receipts.merge(|highest: &mut i64, number| *highest = number.max(*highest));
    Ok(receipts.build(Table { store, hub })?)
}

struct Table {
    store: Store,
    hub: Arc<Hub>,
}

impl write_behind::Store<Receiver, i64> for Table {
    type Error = Error;

    async fn write_batch(&self, writes: &[Write<Receiver, i64>]) -> Result<(), BatchError<Error>> {
        let mut conversations = BTreeMap::<Id, BTreeMap<String, i64>>::new();
        for Write { key, value, .. } in writes {
            let numbers = conversations.entry(key.id.clone()).or_default();
            numbers.insert(key.person.clone(), value.unwrap_or(0));
        }
        let write = stream::iter(conversations).map(Ok).try_for_each_concurrent(
            8,
            |(id, numbers)| async move {
                members::set_delivered(&self.store, &id, numbers).await?;
                self.hub.changed(&id);
                Ok::<_, Error>(())
            },
        );
        Ok(write.await?)
    }
}
