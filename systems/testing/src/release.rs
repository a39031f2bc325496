//! Lets tests that were built without optimization run a release build of their program.

use std::env;
use std::path::Path;

use crate::clients::require;

/// Returns whether the program under test is optimized, so that performance thresholds apply.
pub fn is_optimized() -> bool {
    !cfg!(debug_assertions) || env::var_os("VOUSSOIR_RELEASE").is_some()
}

/// Returns the path of the program to run, which is normally `path`. If `VOUSSOIR_RELEASE` names a
/// directory, returns the program with the same file name in that directory.
pub fn executable(path: &str) -> String {
    let Some(directory) = env::var_os("VOUSSOIR_RELEASE") else {
        return path.to_owned();
    };
    let name = Path::new(path).file_name().expect("the path of a program");
    let release = Path::new(&directory).join(name);

    if require(release.is_file(), &format!("there is no release build of {}", name.display())) {
        release.to_str().unwrap().to_owned()
    } else {
        path.to_owned()
    }
}
