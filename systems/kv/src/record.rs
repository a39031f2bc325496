//! What a replica stores for a key. A `Record` holds the key's concurrent versions, each of which
//! is an `Item`.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use voussoir::quorum::{ActorId, DvvSet, HlcTime, Stamp};

/// The length of an item's header, which holds the time of the write, the actor, and the expiry.
const HEADER: usize = 24;

/// The expiry time that marks a deleted key: 1 ms after the start of 1970.
const DELETED: u64 = 1;

/// A value with the time of its write and of its expiry.
///
/// ```text
/// time: 8 bytes   actor: 8 bytes   expires: 8 bytes   value
/// ```
///
/// `expires` is in milliseconds since 1970, or 0 for never. A deletion is stored as a value that
/// has already expired, so that deletions and expired values follow the same rules.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Item(Bytes);

impl Item {
    /// Creates an item. If `value` is `None`, the item marks the key as deleted.
    pub(crate) fn new(stamp: Stamp, expires: u64, value: Option<&[u8]>) -> Self {
        let expires = if value.is_some() { expires } else { DELETED };
        let header = [stamp.time.to_bits(), stamp.actor.to_bits(), expires].map(u64::to_be_bytes);
        Self([header.as_flattened(), value.unwrap_or_default()].concat().into())
    }

    /// Returns when and by which replica the value was written. Of two values, the later one wins.
    pub(crate) fn stamp(&self) -> Stamp {
        Stamp::new(HlcTime::from_bits(self.word(0)), ActorId::from_bits(self.word(1)))
    }

    /// Returns the value, unless it has expired or was deleted.
    pub(crate) fn value(&self, now: u64) -> Option<Bytes> {
        (!self.is_dead(now)).then(|| self.0.slice(HEADER.min(self.0.len())..))
    }

    /// Returns when the value expires, or 0 for never.
    pub(crate) fn expires(&self) -> u64 {
        self.word(2)
    }

    /// Returns a copy with a timestamp in 1970, so that every normal write wins over it. Backdated
    /// items keep their order among themselves.
    pub(crate) fn backdated(&self) -> Self {
        let Stamp { time, actor, .. } = self.stamp();
        let stamp = Stamp::new(HlcTime::from_bits(time.millis()), actor);
        Self::new(stamp, self.expires(), self.0.get(HEADER..))
    }

    /// Returns the item without its value.
    pub(crate) fn header(&self) -> Self {
        Self(self.0.slice(..HEADER.min(self.0.len())))
    }

    fn is_dead(&self, now: u64) -> bool {
        (1..=now).contains(&self.expires())
    }

    fn word(&self, index: usize) -> u64 {
        self.0.as_chunks().0.get(index).map_or(0, |word| u64::from_be_bytes(*word))
    }
}

impl From<Vec<u8>> for Item {
    fn from(bytes: Vec<u8>) -> Self {
        Self(bytes.into())
    }
}

impl AsRef<[u8]> for Item {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// Everything that a replica knows about a key: the values that no later write has replaced, and
/// the version vector.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record(pub DvvSet<Item>);

/// Keys and their records.
pub(crate) type Records = Vec<(Bytes, Record)>;

impl Record {
    /// Returns the item with the latest stamp.
    pub(crate) fn latest(&self) -> Option<&Item> {
        self.0.values().max_by_key(|item| item.stamp())
    }

    /// Returns the value of the latest write, unless it has expired or was deleted. This is the
    /// value that Redis clients see.
    pub(crate) fn value(&self, now: u64) -> Option<Bytes> {
        self.latest()?.value(now)
    }

    /// Returns the time of the last write.
    pub(crate) fn time(&self) -> HlcTime {
        self.latest().map_or(HlcTime::ZERO, |item| item.stamp().time)
    }

    /// Returns whether the latest write stored a value, even one that has expired, rather than a
    /// deletion.
    pub(crate) fn exists(&self) -> bool {
        self.latest().is_some_and(|item| !item.is_dead(DELETED))
    }

    /// Returns when the last of the values expired, or `None` if any value is still live. Deleted
    /// values count as expired.
    pub(crate) fn dead_since(&self, now: u64) -> Option<u64> {
        let mut items = self.0.values();
        items.try_fold(0, |last, item| item.is_dead(now).then(|| item.expires().max(last)))
    }

    /// Returns a fingerprint that is equal on two replicas if their records are equal, or `None` if
    /// the record is empty.
    pub(crate) fn version(&self) -> Option<Vec<u8>> {
        (!self.0.context().is_empty()).then(|| self.0.version_bytes())
    }

    /// Returns the approximate size in bytes.
    pub(crate) fn size(&self) -> usize {
        self.0.values().map(|item| item.0.len()).sum::<usize>() + 16 * self.0.context().len()
    }

    /// Returns a copy of the record with only the header of each item. The headers are enough to
    /// compare versions.
    pub(crate) fn header(&self) -> Self {
        let siblings = self.0.siblings().map(|(dot, item)| (*dot, item.header()));
        Self(DvvSet::from_parts(self.0.context().clone(), siblings).unwrap_or_default())
    }
}

impl Serialize for Record {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0.to_bytes())
    }
}

impl<'de> Deserialize<'de> for Record {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let bytes = <&[u8]>::deserialize(from)?;
        DvvSet::from_bytes(bytes).map(Self).map_err(de::Error::custom)
    }
}
