use std::cmp::Ordering;

use super::read_step::{ReadMode, ReadOutcome, ReadStep};
use crate::{ConfigError, Quorum, QuorumRule, ReplicaSet, Version};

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
/// assert_eq!(read.start(all), ReadStep::Send(all));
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
    /// Replicas that have the newest version. During a write-back, also those that have a later one.
    holders: ReplicaSet,
    /// Replicas that were asked to store the newest version.
    written_back: ReplicaSet,
    mode: ReadMode,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    New,
    /// Waiting for a quorum of replies.
    Asking,
    WritingBack,
    Done,
}

impl<S: Version> ReadOp<S> {
    /// Creates a read from the replicas of `quorum`.
    ///
    /// # Errors
    ///
    /// Returns an error if `mode` is [`ReadMode::Linearizable`] and reads of this quorum can miss writes.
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
            holders: empty,
            written_back: empty,
            mode,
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

    /// Starts the read. `up` contains the replicas that seem to be up.
    ///
    /// Returns [`ReadStep::Send`], or [`ReadOutcome::TooFew`] if too few replicas are up.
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
        ReadStep::Send(to)
    }

    /// Reports that a replica has sent its value with this version, or `None` if it does not have the key.
    pub fn on_reply(&mut self, replica: u8, version: Option<&S>) -> ReadStep {
        if !self.sent.contains(replica) || !self.answered.insert(replica) {
            return ReadStep::Wait;
        }
        match self.phase {
            Phase::New => ReadStep::Wait,
            Phase::Asking => {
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

    /// Reports that a replica does not answer, or that it has not stored what was written back.
    pub fn on_fail(&mut self, replica: u8) -> ReadStep {
        let awaited = match self.phase {
            Phase::Asking => self.sent - self.answered,
            Phase::WritingBack => self.written_back - self.holders,
            Phase::New | Phase::Done => ReplicaSet::EMPTY,
        };
        if !awaited.contains(replica) || !self.failed.insert(replica) {
            return ReadStep::Wait;
        }
        match self.phase {
            Phase::Asking if self.rule.is_met(self.sent - self.failed) => ReadStep::Wait,
            Phase::Asking => self.too_few(),
            _ => self.check_write_back(),
        }
    }

    /// Reports that a replica has stored the newest version after a [`ReadStep::WriteBack`].
    pub fn on_written_back(&mut self, replica: u8) -> ReadStep {
        if self.phase != Phase::WritingBack || !self.written_back.contains(replica) {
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
            Phase::New | Phase::Asking => self.too_few(),
        }
    }

    pub(super) const fn mode(&self) -> ReadMode {
        self.mode
    }

    /// Returns the newest version: the merge of all replies. Returns `None` if no replica had the key.
    pub const fn newest(&self) -> Option<&S> {
        self.newest.as_ref()
    }

    /// Returns the replicas that have answered.
    pub const fn answered(&self) -> ReplicaSet {
        self.answered
    }

    /// Returns the replicas that have answered and do not have the newest version. They need repair.
    fn behind(&self) -> ReplicaSet {
        if self.newest.is_none() { ReplicaSet::EMPTY } else { self.answered - self.holders }
    }

    /// Updates the newest version and its holders.
    fn merge(&mut self, replica: u8, version: Option<&S>) {
        let Some(version) = version else {
            return;
        };
        let only = ReplicaSet::one(replica);
        let Some(newest) = &mut self.newest else {
            self.newest = Some(version.clone());
            self.holders = only;
            return;
        };
        match version.partial_cmp(newest) {
            Some(Ordering::Equal) => self.holders = self.holders | only,
            Some(Ordering::Less) => {}
            Some(Ordering::Greater) => {
                *newest = version.clone();
                self.holders = only;
            }
            // No replica has the merged version.
            None => {
                newest.join(version);
                self.holders = ReplicaSet::EMPTY;
            }
        }
    }

    fn is_up_to_date(&self, version: Option<&S>) -> bool {
        version.zip(self.newest.as_ref()).is_some_and(|(version, newest)| version >= newest)
    }

    /// Decides whether the replies are enough, and what follows from them.
    fn check_replies(&mut self) -> ReadStep {
        if !self.rule.is_met(self.answered) {
            return ReadStep::Wait;
        }
        if self.newest.is_none() {
            return self.finish(ReadOutcome::Absent);
        }
        match self.mode {
            ReadMode::Fast | ReadMode::RepairAsync => self.found(),
            ReadMode::Monotonic | ReadMode::Linearizable if self.is_safe(self.holders) => {
                self.found()
            }
            ReadMode::Monotonic | ReadMode::Linearizable => {
                self.phase = Phase::WritingBack;
                self.failed = ReplicaSet::EMPTY;
                self.written_back = self.sent - self.holders;
                if !self.is_safe(self.holders | self.written_back) {
                    return self.finish(ReadOutcome::NotWrittenBack { holders: self.holders });
                }
                ReadStep::WriteBack(self.written_back)
            }
        }
    }

    /// Returns whether every later read asks one of these replicas.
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
        if !self.is_safe(self.holders | (self.written_back - self.failed)) {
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
        if repair.is_empty() { ReadStep::Wait } else { ReadStep::Repair(repair) }
    }

    fn found(&mut self) -> ReadStep {
        self.finish(ReadOutcome::Found { holders: self.holders, behind: self.behind() })
    }

    fn too_few(&mut self) -> ReadStep {
        self.finish(ReadOutcome::TooFew { answered: self.answered, failed: self.failed })
    }

    fn finish(&mut self, outcome: ReadOutcome) -> ReadStep {
        self.phase = Phase::Done;
        ReadStep::Done(outcome)
    }
}
