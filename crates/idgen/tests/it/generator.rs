//! A wrapper around `Snowflake` that lets a test choose the clock's time for each id.

use std::ops::Deref;

use voussoir_idgen::{ManualClock, Nanos, NextError, Snowflake, SnowflakeBuilder, SnowflakeId};

pub(crate) struct Generator {
    ids: Snowflake,
    clock: ManualClock,
}

impl Generator {
    pub(crate) fn new(builder: SnowflakeBuilder) -> Self {
        let clock = ManualClock::new();
        Self { ids: builder.clock(&clock).build().unwrap(), clock }
    }

    pub(crate) fn next_at(&self, now: Nanos) -> Result<SnowflakeId, NextError> {
        self.clock.set(now);
        self.ids.next()
    }
}

impl Deref for Generator {
    type Target = Snowflake;

    fn deref(&self) -> &Snowflake {
        &self.ids
    }
}
