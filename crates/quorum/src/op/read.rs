use super::read_step::{ReadMode, ReadOutcome, ReadStep};
use crate::{Causality, ConfigError, Quorum, QuorumRule, ReplicaSet, Version};

/// Coordinates one read: decides which replicas to ask, when the result is certain, and which replicas to
/// repair.
///
/// Call [`start`](Self::start), carry out the [`ReadStep`] it returns, and report what happens with the
/// `on_…` functions, which return the next step.
///
/// `S` is the [`Version`] by which replies are compared, such as a [`Stamp`](crate::Stamp) or a
/// [`VectorClock`](crate::VectorClock). It can also be the value itself if that is a version, as a
/// [`DvvSet`](crate::DvvSet) is: [`newest`](Self::newest) is then the merged result.
///
/// Events may be reported in any order, twice, or for unknown replicas. There is exactly one outcome. An
/// operation takes at most 256 bytes if `S` takes at most 72, and only `S` allocates.
///
/// ```
/// # mod voussoir { pub mod quorum { pub use voussoir_quorum::*; } }
/// use voussoir::quorum::{Quorum, ReadMode, ReadOp, ReadOutcome, ReadStep, ReplicaSet};
///
/// let mut read = ReadOp::<u64>::new(&Quorum::nrw(3, 2, 2)?, ReadMode::Linearizable)?;
/// let all = ReplicaSet::first(3);
/// assert_eq!(read.start(all), ReadStep::Send { data: all, digests: ReplicaSet::EMPTY });
/// assert_eq!(read.on_reply(0, Some(&7)), ReadStep::Wait);
/// // Replica 1 is behind. If the read returned now, the next one could ask 1 and 2 and miss version 7.
/// assert_eq!(read.on_reply(1, Some(&6)), ReadStep::WriteBack(ReplicaSet::from([1, 2])));
/// let step = read.on_written_back(1);
/// assert!(matches!(step, ReadStep::Done(ReadOutcome::Found { .. })));
/// assert_eq!(read.newest(), Some(&7));
/// # Ok::<(), voussoir::quorum::ConfigError>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReadOp<S> {
    /// The replies that the read needs, including those of joining replicas.
    rule: QuorumRule,
    /// The number of replicas without the joining ones.
    replicas: u8,
    joining: ReplicaSet,
    newest: Option<S>,
    sent: ReplicaSet,
    answered: ReplicaSet,
    failed: ReplicaSet,
    /// Replicas that have sent their value, not only their version.
    data: ReplicaSet,
    /// Replicas that have the newest version. During a write-back, also those that have a later one.
    holders: ReplicaSet,
    absent: ReplicaSet,
    /// Replicas asked a second time: for their value while fetching, or to store the newest version while
    /// writing back.
    again: ReplicaSet,
    mode: ReadMode,
    digests: bool,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    New,
    /// Waiting for a quorum of replies.
    Asking,
    /// Waiting for the value of a version that is known only from digests.
    Fetching,
    WritingBack,
    Done,
}

impl<S: Version> ReadOp<S> {
    /// Creates a read from the replicas of `quorum`.
    ///
    /// # Errors
    ///
    /// Returns an error if `mode` is [`ReadMode::Linearizable`] and reads of this quorum can miss writes.
    #[inline]
    pub fn new(quorum: &Quorum, mode: ReadMode) -> Result<Self, ConfigError> {
        if mode == ReadMode::Linearizable && !quorum.reads_see_writes() {
            let expected = "a quorum whose reads see writes (R + W > N), or a weaker mode";
            return Err(ConfigError::new("mode", "linearizable", expected));
        }
        let empty = ReplicaSet::EMPTY;
        Ok(Self {
            rule: quorum.read_rule().clone(),
            replicas: quorum.replicas(),
            joining: empty,
            newest: None,
            sent: empty,
            answered: empty,
            failed: empty,
            data: empty,
            holders: empty,
            absent: empty,
            again: empty,
            mode,
            digests: false,
            phase: Phase::New,
        })
    }

    /// Also asks `count` joining replicas, which follow the replicas in the preference list. Has no effect
    /// after [`start`](Self::start).
    ///
    /// Each joining replica raises the number of replies needed by one. Other coordinators may already know
    /// that the replicas have joined, and write only to the new replicas. A read of the old replicas could
    /// miss such a write ([scylladb#20458](https://github.com/scylladb/scylladb/issues/20458)).
    pub fn joining(mut self, count: u8) -> Self {
        if self.phase == Phase::New {
            let end = self.replicas.saturating_add(count);
            self.joining = ReplicaSet::first(end) - ReplicaSet::first(self.replicas);
            self.rule = self.rule.with_joining(self.joining);
        }
        self
    }

    /// Sets whether only one replica is asked for the value and the others for their versions. The default
    /// is `false`.
    ///
    /// This saves bandwidth if values are much larger than 1 kB. It costs another round trip if that replica
    /// is behind.
    pub fn digests(self, digests: bool) -> Self {
        Self { digests, ..self }
    }

    /// Starts the read. `up` contains the replicas that seem to be up.
    ///
    /// Returns [`ReadStep::Send`], or [`ReadOutcome::TooFew`] if too few replicas are up.
    #[inline]
    pub fn start(&mut self, up: ReplicaSet) -> ReadStep {
        if self.phase != Phase::New {
            return ReadStep::Wait;
        }
        self.phase = Phase::Asking;
        let to = self.rule.replicas() & up;
        if !self.rule.is_met(to) {
            return self.too_few();
        }
        self.sent = to;
        let data = match to.lowest() {
            Some(replica) if self.digests => ReplicaSet::one(replica),
            _ => to,
        };
        ReadStep::Send { data, digests: to - data }
    }

    /// Reports that a replica has sent its value with this version, or `None` if it does not have the key.
    #[inline]
    pub fn on_reply(&mut self, replica: u8, version: Option<&S>) -> ReadStep {
        if self.sent.contains(replica) {
            self.data.insert(replica);
        }
        self.on_version(replica, version)
    }

    /// Reports that a replica has sent only its version, or `None` if it does not have the key.
    #[inline]
    pub fn on_digest(&mut self, replica: u8, version: Option<&S>) -> ReadStep {
        self.on_version(replica, version)
    }

    /// Reports that a replica does not answer, or that it has not stored what was written back.
    pub fn on_fail(&mut self, replica: u8) -> ReadStep {
        let awaited = match self.phase {
            Phase::Asking => self.sent - self.answered,
            Phase::Fetching => self.again,
            Phase::WritingBack => self.again - self.holders,
            Phase::New | Phase::Done => ReplicaSet::EMPTY,
        };
        if !awaited.contains(replica) || !self.failed.insert(replica) {
            return ReadStep::Wait;
        }
        match self.phase {
            Phase::Asking if self.rule.is_met(self.sent - self.failed) => ReadStep::Wait,
            Phase::Asking => self.too_few(),
            Phase::Fetching => self.fetch_elsewhere(replica),
            _ => self.check_write_back(),
        }
    }

    /// Reports that a replica has stored the newest version after a [`ReadStep::WriteBack`].
    #[inline]
    pub fn on_written_back(&mut self, replica: u8) -> ReadStep {
        if self.phase != Phase::WritingBack || !self.again.contains(replica) {
            return ReadStep::Wait;
        }
        self.holders.insert(replica);
        self.failed.remove(replica);
        self.check_write_back()
    }

    /// Ends the read when the caller stops waiting. Returns the outcome, unless there was one before.
    pub fn on_deadline(&mut self) -> ReadStep {
        match self.phase {
            Phase::Done => ReadStep::Wait,
            Phase::WritingBack => {
                self.finish(ReadOutcome::NotWrittenBack { holders: self.holders })
            }
            Phase::New | Phase::Asking | Phase::Fetching => self.too_few(),
        }
    }

    pub(super) const fn mode(&self) -> ReadMode {
        self.mode
    }

    /// Returns the newest version: the merge of all replies. Returns `None` if no replica had the key.
    #[inline]
    pub const fn newest(&self) -> Option<&S> {
        self.newest.as_ref()
    }

    /// Returns the replicas that have answered.
    pub const fn answered(&self) -> ReplicaSet {
        self.answered
    }

    /// Returns the replicas that have the newest version.
    pub const fn holders(&self) -> ReplicaSet {
        self.holders
    }

    /// Returns the replicas that have answered and do not have the newest version. They need repair.
    #[inline]
    pub fn behind(&self) -> ReplicaSet {
        if self.newest.is_none() { ReplicaSet::EMPTY } else { self.answered - self.holders }
    }

    fn on_version(&mut self, replica: u8, version: Option<&S>) -> ReadStep {
        // The value of a replica that has sent its version before.
        let fetched = self.phase == Phase::Fetching
            && self.data.contains(replica)
            && self.again.remove(replica);
        if !self.sent.contains(replica) || (self.answered.contains(replica) && !fetched) {
            return ReadStep::Wait;
        }
        if fetched && self.has_lost_data(replica, version) {
            self.failed.insert(replica);
            return self.fetch_elsewhere(replica);
        }
        self.answered.insert(replica);
        match self.phase {
            Phase::New => ReadStep::Wait,
            Phase::Asking | Phase::Fetching => {
                self.failed.remove(replica);
                self.merge(replica, version);
                self.check_replies()
            }
            // The result is fixed while it is written back. But if the replica has that version already, there
            // is one less to wait for.
            Phase::WritingBack => {
                if self.is_up_to_date(version) {
                    self.holders.insert(replica);
                }
                self.check_write_back()
            }
            Phase::Done => self.on_late_reply(replica, version),
        }
    }

    /// Updates the newest version and its holders.
    #[inline]
    fn merge(&mut self, replica: u8, version: Option<&S>) {
        let Some(version) = version else {
            self.absent.insert(replica);
            return;
        };
        self.absent.remove(replica);
        self.holders.remove(replica);
        let only = ReplicaSet::one(replica);
        let Some(newest) = &mut self.newest else {
            self.newest = Some(version.clone());
            self.holders = only;
            return;
        };
        match version.compare(newest) {
            Causality::Equal => self.holders = self.holders | only,
            Causality::Before => {}
            Causality::After => {
                *newest = version.clone();
                self.holders = only;
            }
            // No replica has the merged version.
            Causality::Concurrent => {
                newest.join(version);
                self.holders = ReplicaSet::EMPTY;
            }
        }
    }

    fn is_up_to_date(&self, version: Option<&S>) -> bool {
        let (Some(version), Some(newest)) = (version, &self.newest) else { return false };
        matches!(version.compare(newest), Causality::Equal | Causality::After)
    }

    /// Decides whether the replies are enough, and what follows from them.
    #[inline]
    fn check_replies(&mut self) -> ReadStep {
        if !self.rule.is_met(self.answered) {
            return ReadStep::Wait;
        }
        if self.newest.is_none() {
            return self.finish(ReadOutcome::Absent);
        }
        if self.digests && !self.has_value() {
            return self.fetch();
        }
        match self.mode {
            ReadMode::Fast | ReadMode::RepairAsync => self.found(),
            ReadMode::Monotonic | ReadMode::Linearizable if self.is_safe(self.holders) => {
                self.found()
            }
            ReadMode::Monotonic | ReadMode::Linearizable => {
                self.phase = Phase::WritingBack;
                self.failed = ReplicaSet::EMPTY;
                self.again = self.sent - self.holders;
                if !self.is_safe(self.holders | self.again) {
                    return self.finish(ReadOutcome::NotWrittenBack { holders: self.holders });
                }
                ReadStep::WriteBack(self.again)
            }
        }
    }

    /// Returns whether every later read asks one of these replicas.
    #[inline]
    fn is_safe(&self, holders: ReplicaSet) -> bool {
        let others = self.rule.replicas() - holders;
        match self.rule.count() {
            // After the change, reads need fewer replies again, from any of these replicas.
            Some(need) => others.len() + self.joining.len() < u32::from(need),
            None => self.joining.is_subset(holders) && !self.rule.is_met(others | self.joining),
        }
    }

    fn check_write_back(&mut self) -> ReadStep {
        if self.is_safe(self.holders) {
            return self.found();
        }
        if !self.is_safe(self.holders | (self.again - self.failed)) {
            return self.finish(ReadOutcome::NotWrittenBack { holders: self.holders });
        }
        ReadStep::Wait
    }

    /// Repairs the replicas that a reply after the outcome shows to be behind.
    fn on_late_reply(&mut self, replica: u8, version: Option<&S>) -> ReadStep {
        if self.mode != ReadMode::RepairAsync {
            return ReadStep::Wait;
        }
        let before = self.behind() - ReplicaSet::one(replica);
        self.merge(replica, version);
        // If this reply is newer than the result, replicas that were up to date are now behind.
        let repair = self.behind() - before;
        // If only the digest of the newest version is known, there is no value to write.
        let has_value = !self.digests || self.has_value();
        if repair.is_empty() || !has_value { ReadStep::Wait } else { ReadStep::Repair(repair) }
    }

    /// Returns whether the value of the newest version has arrived, not only its digest.
    fn has_value(&self) -> bool {
        if self.holders.is_empty() {
            return (self.answered - self.absent).is_subset(self.data);
        }
        !(self.holders & self.data).is_empty()
    }

    /// Asks for the value: one replica that has all of it, or all replicas that have a part.
    fn fetch(&mut self) -> ReadStep {
        if self.phase != Phase::Fetching {
            self.phase = Phase::Fetching;
            self.again = ReplicaSet::EMPTY;
        }
        let from = match self.holders.lowest() {
            Some(_) if !(self.holders & self.again).is_empty() => ReplicaSet::EMPTY,
            Some(holder) => ReplicaSet::one(holder),
            None => self.answered - self.absent - self.data - self.again,
        };
        if from.is_empty() {
            return ReadStep::Wait;
        }
        self.again = self.again | from;
        ReadStep::Send { data: from, digests: ReplicaSet::EMPTY }
    }

    /// Asks another holder for the value, because `replica` will not send it.
    fn fetch_elsewhere(&mut self, replica: u8) -> ReadStep {
        self.again.remove(replica);
        self.holders.remove(replica);
        if !self.holders.is_empty() {
            return self.fetch();
        }
        self.answered = self.answered - self.failed;
        self.too_few()
    }

    /// Returns whether a replica has an older version than it reported before.
    fn has_lost_data(&self, replica: u8, version: Option<&S>) -> bool {
        version.is_none() || (self.holders.contains(replica) && !self.is_up_to_date(version))
    }

    #[inline]
    fn found(&mut self) -> ReadStep {
        self.finish(ReadOutcome::Found { holders: self.holders, behind: self.behind() })
    }

    #[cold]
    fn too_few(&mut self) -> ReadStep {
        self.finish(ReadOutcome::TooFew { answered: self.answered, failed: self.failed })
    }

    #[inline]
    fn finish(&mut self, outcome: ReadOutcome) -> ReadStep {
        self.phase = Phase::Done;
        ReadStep::Done(outcome)
    }
}
