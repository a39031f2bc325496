//! A video service built with voussoir.
