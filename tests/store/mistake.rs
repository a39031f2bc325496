//! The ways in which the store can deviate from our documentation.

use crate::switch::Step;

/// A step that the store skips, or a rule that it breaks.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Mistake {
    // Mistakes in the steps of the guide's chapter "Spread keys over nodes".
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

    // Mistakes in making sure that all nodes have finished one step before the next begins.
    IgnoresRequestsInProgress,
    AcceptsOldRingVersions,
    RepeatsOnlyTheRejectedRequest,
    RestartForgetsTheRingVersion,
    IgnoresReceivedRingVersions,

    // Mistakes in handling the failures that the chapter "Spread keys over nodes" describes.
    RemovesALostNodeAtOnce,
    ReplacesALostNodeFromOneSource,
    AnswersAfterLosingData,
    CancelKeepsTheCopies,
    RetryTrustsEarlierCopies,

    // Mistakes that the documentation of `WriteOp` and `WriteOutcome` warns about.
    KeepsHintsForAFailedWrite,
    ForgetsEarlierAttempts,

    // Mistakes that the documentation of `DvvSet`, `Hlc`, `HintStore`, and `TombstoneGc` warns
    // about.
    TrustsTheClientsContext,
    WritesToAFreshSet,
    StoresEmptySets,
    OverwritesWithoutFetching,
    RestartIgnoresStoredTimestamps,
    RestartRenewsHints,
    SweepOmitsNodesThatAreDown,
    EveryMergeResetsTheAge,
}
