//! Tests of the program `files`, as clients see it.
