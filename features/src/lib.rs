//! Enables the features that the new systems need, so that adding them rebuilds nothing. Temporary.
