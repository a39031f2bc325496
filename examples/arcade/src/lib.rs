//! All example systems behind one gateway.
