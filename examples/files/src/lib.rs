//! A file storage built with voussoir.
