//! The ways in which the store can depart from our pages.

use crate::switch::Step;

/// One step or rule that the store leaves out.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mistake {
    // The steps of "Spread keys over nodes".
    Skips(Step),
    ClearsAfterStep1,
    ReadsOnlyTheOldRing,
    CopiesFromAnotherReplica,
    CopyOverwrites,
    CopySkipsTombstones,
    CopySkipsRejectedEntries,
    ReleasesDuringTheCopy,
    AddsANodeDuringTheCopy,
    KeepsItsActor,
    SendsHintsToFormerReplicas,

    // Finishing each step everywhere.
    IgnoresRequestsInProgress,
    AcceptsOldRingVersions,
    RepeatsOnlyTheRejectedRequest,
    RestartForgetsTheRingVersion,
    IgnoresReceivedRingVersions,

    // The failures of that chapter.
    RemovesALostNodeAtOnce,
    ReplacesALostNodeFromOneSource,
    AnswersAfterLosingData,
    CancelKeepsTheCopies,
    RetryTrustsEarlierCopies,

    // The pages of `WriteOp` and `WriteOutcome`.
    KeepsHintsForAFailedWrite,
    ForgetsEarlierAttempts,

    // The pages of `DvvSet`, `Hlc`, `HintStore`, and `TombstoneGc`.
    TrustsTheClientsContext,
    WritesToAFreshSet,
    StoresEmptySets,
    OverwritesWithoutFetching,
    RestartIgnoresStoredTimestamps,
    RestartRenewsHints,
    SweepOmitsNodesThatAreDown,
    EveryMergeResetsTheAge,
}
