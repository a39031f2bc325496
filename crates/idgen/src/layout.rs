mod presets;
#[cfg(feature = "serde")]
mod serde;

use voussoir_core::{ConfigError, Nanos};

use crate::SnowflakeId;

/// The widths of an id's timestamp, worker id, and sequence number, and the *epoch* from which
/// timestamps count.
///
/// Never change the layout or its epoch once you have stored ids. Those ids would be read wrongly,
/// and new ids could collide with them.
///
/// ```
/// # mod voussoir { pub use voussoir_idgen as idgen; }
/// use voussoir::idgen::{Layout, Nanos};
///
/// /// Milliseconds since 2025, 1,024 workers, 4,096 ids per worker and millisecond.
/// const OURS: Layout = Layout::TWITTER.with_epoch(Nanos::from_secs(1_735_689_600));
///
/// // More workers, with fewer ids each.
/// let wide = Layout::new(41, 14, 8)?.with_epoch(OURS.epoch());
/// assert_eq!((OURS.max_worker(), wide.max_worker()), (1_023, 16_383));
/// # Ok::<(), voussoir::idgen::ConfigError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[must_use = "a layout is immutable: `with_epoch` returns a new one"]
pub struct Layout {
    timestamp_bits: u32,
    worker_bits: u32,
    sequence_bits: u32,
    epoch: Nanos,
}

/// The three parts of an id: its timestamp, worker id, and sequence number.
///
/// ```
/// # mod voussoir { pub use voussoir_idgen as idgen; }
/// use voussoir::idgen::Layout;
///
/// // From Discord's reference: 2016-04-30 11:18:25.796 UTC, internal worker 1, process 0.
/// let parts = Layout::DISCORD.parts("175928847299117063".parse()?);
/// assert_eq!((parts.timestamp, parts.worker, parts.sequence), (41_944_705_796, 1 << 5, 7));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(::serde::Serialize, ::serde::Deserialize))]
pub struct IdParts {
    /// Milliseconds since the layout's epoch. [`Layout::time`] converts them to a time.
    pub timestamp: u64,
    /// The worker id, including any subfields such as a data center.
    pub worker: u64,
    /// The sequence number, which tells apart the ids that a worker made in the same millisecond.
    pub sequence: u64,
}

const MILLISECOND: u64 = 1_000_000;

impl Layout {
    /// Creates a layout from the widths of its three fields in bits. The timestamp takes the
    /// highest bits, and the sequence number the lowest.
    ///
    /// Set a recent [epoch](Self::with_epoch). Counted from the default of 1970, a 40-bit timestamp
    /// ran out in 2004, and a 41-bit timestamp runs out in 2039.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_idgen as idgen; }
    /// use voussoir::idgen::{Layout, Nanos};
    ///
    /// // 53 bits, which fit into a JavaScript number.
    /// let layout = Layout::new(41, 5, 7)?.with_epoch(Nanos::from_secs(1_735_689_600));
    /// assert!(layout.max_id_at(layout.end()).to_u64() < 1 << 53);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if `timestamp` is 0, or if the widths add up to more than 63.
    pub fn new(timestamp: u32, worker: u32, sequence: u32) -> Result<Self, ConfigError> {
        if timestamp == 0 || timestamp.saturating_add(worker).saturating_add(sequence) > 63 {
            let given = format!("{timestamp} + {worker} + {sequence} bits");
            let expected = "at most 63 in total and at least 1 for the timestamp";
            return Err(ConfigError::new("layout", given, expected));
        }

        Ok(Self {
            timestamp_bits: timestamp,
            worker_bits: worker,
            sequence_bits: sequence,
            epoch: Nanos::ZERO,
        })
    }

    /// Returns a layout that counts time from `epoch`, a time since 1970.
    pub const fn with_epoch(self, epoch: Nanos) -> Self {
        Self { epoch, ..self }
    }

    /// Returns the width of the timestamp in bits.
    pub const fn timestamp_bits(&self) -> u32 {
        self.timestamp_bits
    }

    /// Returns the width of the worker id in bits.
    pub const fn worker_bits(&self) -> u32 {
        self.worker_bits
    }

    /// Returns the width of the sequence number in bits.
    pub const fn sequence_bits(&self) -> u32 {
        self.sequence_bits
    }

    /// Returns the time that a timestamp of 0 stands for.
    pub const fn epoch(&self) -> Nanos {
        self.epoch
    }

    /// Returns the time at which the layout runs out of timestamps, capped at [`Nanos::MAX`].
    pub const fn end(&self) -> Nanos {
        self.start_of(1 << self.timestamp_bits)
    }

    /// Returns the highest worker id.
    pub const fn max_worker(&self) -> u64 {
        (1 << self.worker_bits) - 1
    }

    /// Splits an id into its parts. [`compose`](Self::compose) is the inverse.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_idgen as idgen; }
    /// use voussoir::idgen::{Layout, Snowflake};
    ///
    /// let ids = Snowflake::builder(Layout::TWITTER).worker(7).build()?;
    /// assert_eq!(Layout::TWITTER.parts(ids.next()?).worker, 7);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub const fn parts(&self, id: SnowflakeId) -> IdParts {
        let bits = id.to_u64();
        IdParts {
            timestamp: bits >> (self.worker_bits + self.sequence_bits),
            worker: bits >> self.sequence_bits & self.max_worker(),
            sequence: bits & ((1 << self.sequence_bits) - 1),
        }
    }

    /// Builds an id from its parts, for example to give an existing row an id that matches its
    /// creation time.
    ///
    /// Equal parts give equal ids, so uniqueness is up to you. Use a worker id that no
    /// generator has, and give rows created in the same millisecond different sequence numbers.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_idgen as idgen; }
    /// use voussoir::idgen::{IdParts, Layout, Nanos};
    ///
    /// let layout = Layout::TWITTER;
    /// let created = Nanos::from_secs(1_500_000_000);
    /// let timestamp = layout.timestamp(created).ok_or("the row is older than the epoch")?;
    /// let id = layout.compose(IdParts { timestamp, worker: 1_023, sequence: 0 })?;
    /// assert_eq!(layout.time(id), created);
    ///
    /// let error = layout.compose(IdParts { timestamp, worker: 1_024, sequence: 0 }).unwrap_err();
    /// assert_eq!(error.to_string(), "invalid worker 1024: expected 0 to 1023");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// Returns an error if a part is too large for its field.
    #[doc(alias = "from_parts", alias = "from_components", alias = "backfill")]
    pub fn compose(&self, parts: IdParts) -> Result<SnowflakeId, ConfigError> {
        let mut bits = 0;
        for (name, value, width) in [
            ("timestamp", parts.timestamp, self.timestamp_bits),
            ("worker", parts.worker, self.worker_bits),
            ("sequence", parts.sequence, self.sequence_bits),
        ] {
            let max = (1 << width) - 1;
            if value > max {
                return Err(ConfigError::new(name, value, format!("0 to {max}")));
            }
            bits = bits << width | value;
        }
        Ok(SnowflakeId::from_bits(bits))
    }

    /// Returns the time at which `id` was made, rounded down to a whole millisecond.
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_idgen as idgen; }
    /// use voussoir::idgen::{Layout, Nanos};
    ///
    /// let created = Layout::DISCORD.time("175928847299117063".parse()?);
    /// assert_eq!(created, Nanos::from_millis(1_462_015_105_796)); // on 30 April 2016
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub const fn time(&self, id: SnowflakeId) -> Nanos {
        self.start_of(self.parts(id).timestamp)
    }

    /// Returns the smallest id that any worker can make at `time`.
    ///
    /// With [`max_id_at`](Self::max_id_at), you can select rows by creation time:
    /// `id BETWEEN min AND max`.
    ///
    /// `time` is clamped to the range between the layout's epoch and its [`end`](Self::end).
    ///
    /// ```
    /// # mod voussoir { pub use voussoir_idgen as idgen; }
    /// use voussoir::idgen::{Layout, Nanos, SnowflakeId};
    ///
    /// let layout = Layout::DISCORD;
    /// let day = Nanos::from_secs(1_461_974_400); // 30 April 2016
    /// let next_day = Nanos::from_secs(1_461_974_400 + 86_400);
    ///
    /// let id: SnowflakeId = "175928847299117063".parse()?;
    /// assert!((layout.min_id_at(day)..layout.min_id_at(next_day)).contains(&id));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub const fn min_id_at(&self, time: Nanos) -> SnowflakeId {
        let last = (1 << self.timestamp_bits) - 1;
        let timestamp = match self.timestamp(time) {
            Some(timestamp) if timestamp <= last => timestamp,
            Some(_) => last,
            None => 0,
        };
        SnowflakeId::from_bits(timestamp << (self.worker_bits + self.sequence_bits))
    }

    /// Returns the largest id that any worker can make in the millisecond that contains `time`.
    ///
    /// `time` is clamped as in [`min_id_at`](Self::min_id_at).
    pub const fn max_id_at(&self, time: Nanos) -> SnowflakeId {
        let below = self.worker_bits + self.sequence_bits;
        SnowflakeId::from_bits(self.min_id_at(time).to_u64() | ((1 << below) - 1))
    }

    /// Returns the whole milliseconds from the epoch to `time`, or `None` before the epoch. From
    /// the layout's [`end`](Self::end) on, the result does not fit in an id.
    pub const fn timestamp(&self, time: Nanos) -> Option<u64> {
        match time.as_nanos().checked_sub(self.epoch.as_nanos()) {
            Some(elapsed) => Some(elapsed / MILLISECOND),
            None => None,
        }
    }

    /// Returns the first timestamp that begins at `time` or later.
    pub(crate) const fn timestamp_from(&self, time: Nanos) -> u64 {
        time.as_nanos().saturating_sub(self.epoch.as_nanos()).div_ceil(MILLISECOND)
    }

    /// Returns the time at which a timestamp begins, capped at [`Nanos::MAX`].
    pub(crate) const fn start_of(&self, timestamp: u64) -> Nanos {
        Nanos::from_nanos(
            timestamp.saturating_mul(MILLISECOND).saturating_add(self.epoch.as_nanos()),
        )
    }
}
