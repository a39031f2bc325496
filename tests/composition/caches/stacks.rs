//! The service under test. Like the simulator's baseline client, it has a timeout and does not
//! retry.

use voussoir::cache::Cache;
use voussoir_sim::{Call, CallKind, Cluster};

use super::workload::{Mode, STALE_TIME, Workload, with_callers};

pub(super) fn cache(workload: Workload, database: Cluster) -> impl AsyncFn(Call) -> bool {
    let time = database.timeout();
    let builder = Cache::<u64, ()>::builder(10_000).ttl(workload.ttl);
    let builder = match workload.mode {
        Mode::Plain => builder,
        Mode::Refresh => builder.refresh_ahead(workload.ttl / 4).background_timeout(time),
        Mode::StaleIfError => builder.keep_stale(STALE_TIME).background_timeout(time),
    };
    let cache = builder.build().unwrap();

    with_callers(workload, time, async move |call| {
        let key = workload.key(call);
        let query = |_| {
            let database = database.clone();
            async move { database.call(call).await }
        };

        if call.kind() == CallKind::Post {
            return query(key).await.inspect(|()| _ = cache.remove(&key)).is_ok();
        }
        match workload.mode {
            Mode::StaleIfError => cache.get_or_stale_async(&key, time / 4, query).await.is_ok(),
            Mode::Plain | Mode::Refresh => cache.get_or_load_async(&key, query).await.is_ok(),
        }
    })
}
