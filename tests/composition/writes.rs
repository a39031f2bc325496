//! Writes that reach the backends later, through the same policy as the reads.

use std::collections::HashMap;
use std::sync::Mutex;
use std::sync::atomic::Ordering::SeqCst;

use tokio::time::{sleep, timeout};
use voussoir::TokioSleep;
use voussoir::breaker::CallError;
use voussoir::cache::store::{AsyncStore, BatchError, Write, WriteBehind};

use crate::service::{Failure, MS, Service, progresses, random, rounds};

/// A table at the backends.
struct Table {
    service: Service,
    rows: Mutex<HashMap<u32, u32>>,
}

impl AsyncStore<u32, u32> for Table {
    type Error = CallError<Failure>;

    async fn read(&self, key: &u32) -> Result<Option<u32>, Self::Error> {
        self.service.call_with_policy(*key).await?;
        Ok(self.rows.lock().expect("no panic").get(key).copied())
    }

    async fn write_batch(&self, writes: &[Write<u32, u32>]) -> Result<(), BatchError<Self::Error>> {
        self.service.call_with_policy(0).await.map_err(BatchError::All)?;
        let mut rows = self.rows.lock().expect("no panic");
        for write in writes {
            match write.change().value() {
                Some(value) => rows.insert(*write.key(), *value),
                None => rows.remove(write.key()),
            };
        }
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn no_write_is_lost_in_an_outage() {
    let mut random = random();
    for _ in 0..rounds(30, 3_000) {
        let service = Service::new();
        let table = Table { service: service.clone(), rows: Mutex::default() };
        let users = WriteBehind::builder(table).build().expect("valid");
        let mut expected = HashMap::new();
        for step in 0..200 {
            service.backends.are_down.store((50..100).contains(&step), SeqCst);
            let key = random.below(20);
            match random.below(5) {
                0 => {
                    users.delete(key).expect("the queue has room");
                    expected.remove(&key);
                }
                1 | 2 => {
                    users.put(key, step).expect("the queue has room");
                    expected.insert(key, step);
                }
                3 => {
                    if let Ok(value) = users.get_async(&key).await {
                        assert_eq!(value, expected.get(&key).copied());
                    }
                }
                // Writes what is due, and is dropped at a random time.
                _ => {
                    let patience = MS * random.below(30);
                    _ = timeout(patience, users.run_pending_async()).await;
                }
            }
            sleep(MS * random.below(20)).await;
        }
        service.recover().await;
        let report = progresses(users.flush_async(TokioSleep)).await;
        assert!(report.is_clean(), "{report:?}");
        assert_eq!(*users.store().rows.lock().expect("no panic"), expected);
        service.assert_idle();
    }
}
