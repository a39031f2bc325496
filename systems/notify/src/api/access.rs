//! Authorization. Each function checks the permission before it looks up the user, so that a user
//! cannot find out which other users exist.

use common::accounts::{Account, Role};
use common::problem::forbidden;

use crate::app::App;
use crate::error::{Result, unknown};
use crate::user::UserName;

/// Checks that an account may send notifications to a user. Does not query whether the user exists.
pub(super) fn recipient(account: &Account, name: &str) -> Result<UserName> {
    if !account.acts_for(name) {
        return Err(forbidden("Only services and operators act for other users."));
    }
    UserName::parse(name).ok_or_else(|| unknown("person", name))
}

/// Checks that an account may see and change the settings of a user.
pub(super) async fn settings_of(app: &App, account: &Account, name: &str) -> Result<UserName> {
    let user = recipient(account, name)?;
    if account.name != name && app.accounts.role(name).await?.is_none() {
        return Err(unknown("person", name));
    }
    Ok(user)
}

/// Checks that an account may read a user's messages. A service account may not read other users'
/// messages, because it would see what other services have sent.
pub(super) async fn messages_of(app: &App, account: &Account, name: &str) -> Result<UserName> {
    if account.role != Role::Operator && account.name != name {
        return Err(forbidden("Only operators read the messages of other users."));
    }
    settings_of(app, account, name).await
}
