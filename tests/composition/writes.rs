//! Write-behind: writes that reach the backends later, through the same policy as the reads.

use std::collections::HashMap;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex};

use test_support::size;
use tokio::time::sleep;
use voussoir::cache::write_behind::{BatchError, Store, Write, WriteBehind};

use crate::service::{MS, Service, progresses, random};

/// An in-memory table. Each read or write first calls the simulated backends, and fails if that
/// call fails.
#[derive(Clone)]
struct Table {
    service: Service,
    rows: Arc<Mutex<HashMap<u32, u32>>>,
}

impl Table {
    async fn read(&self, key: u32) -> Result<Option<u32>, &'static str> {
        self.service.call_with_policy(key).await.or(Err("down"))?;
        Ok(self.rows.lock().expect("no panic").get(&key).copied())
    }
}

impl Store<u32, u32> for Table {
    type Error = &'static str;

    async fn write_batch(&self, writes: &[Write<u32, u32>]) -> Result<(), BatchError<Self::Error>> {
        self.service.call_with_policy(0).await.or(Err("down"))?;
        let mut rows = self.rows.lock().expect("no panic");
        for write in writes {
            match write.value {
                Some(value) => rows.insert(write.key, value),
                None => rows.remove(&write.key),
            };
        }
        Ok(())
    }

    fn is_permanent(_: &Self::Error) -> bool {
        false
    }
}

#[tokio::test(start_paused = true)]
async fn write_behind_loses_no_write_during_a_backend_outage() {
    let mut random = random();
    let modes = [
        WriteBehind::builder().ordered(),
        WriteBehind::builder().unordered(),
        WriteBehind::builder().exact(),
    ];
    for options in modes.into_iter().cycle().take(size(60, 6_000)) {
        let service = Service::new();
        let table = Table { service: service.clone(), rows: Arc::default() };
        let users = options.build(table.clone(), tokio::spawn).expect("valid");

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
                    if let Ok(value) = users.get(&key, || table.read(key)).await {
                        assert_eq!(value, expected.get(&key).copied());
                    }
                }
                _ => _ = users.flush_within(MS * random.below(30)).await,
            }
            sleep(MS * random.below(20)).await;
        }

        service.recover().await;
        progresses(users.flush()).await.expect("all writes are good");
        assert_eq!(*table.rows.lock().expect("no panic"), expected);
        service.assert_idle();
    }
}
