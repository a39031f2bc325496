//! The command-line options of systems that have accounts.

use super::account::Role;

/// Options for accounts. All of them are optional.
#[derive(Clone, Debug, Default, clap::Args)]
#[group(skip)]
pub struct AccountOptions {
    /// Do not create the demo accounts ada (an operator) and bob
    #[arg(long)]
    pub no_demo: bool,
    /// Password for the accounts that are created or reset at this startup [default: random]
    #[arg(long, value_name = "PASSWORD", env = "DEMO_PASSWORD", hide_env_values = true)]
    pub demo_password: Option<String>,
    /// Add an account with this name unless it exists, and print its password. Can be repeated
    #[arg(long, value_name = "NAME")]
    pub add_account: Vec<String>,
    /// Role of the accounts that --add-account creates
    #[arg(long, value_enum, default_value_t, requires = "add_account")]
    pub role: Role,
    /// Reset the password of this account, print the new one, enable the account, and revoke its
    /// tokens
    #[arg(long, value_name = "NAME")]
    pub reset_password: Vec<String>,
    /// Add a service account with this name and token (at least 16 characters). The token replaces
    /// the account's other tokens
    #[arg(long, value_name = "NAME=TOKEN", env = "SERVICE_TOKEN", hide_env_values = true)]
    pub service_token: Vec<String>,
}
