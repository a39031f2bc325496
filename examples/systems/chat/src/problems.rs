//! The reasons for refusing a request or a command.

use common::Problem;
use common::problem::{forbidden, invalid};

/// Also the answer for a conversation that does not exist, so that strangers cannot find out who talks.
pub(crate) fn not_a_member() -> Problem {
    forbidden("You are not a member of this conversation.")
}

/// Checks that a text is one short line. PostgreSQL cannot store the character 0.
pub(crate) fn check_line(field: &str, text: &str, max: usize) -> Result<(), Problem> {
    if text.is_empty() || text.len() > max || text.contains(char::is_control) {
        return Err(invalid(field, format!("1 to {max} bytes without control characters")));
    }
    Ok(())
}
