//! The command line of systems with accounts.

use super::account::Role;

/// Options for accounts. All of them are optional.
#[derive(Clone, Debug, Default, clap::Args)]
#[group(skip)]
pub struct AccountOptions {
    /// Start without the accounts ada (an operator) and bob
    #[arg(long)]
    pub no_demo: bool,
    /// Password for the accounts that this start creates or resets [default: random]
    #[arg(long, value_name = "PASSWORD", env = "DEMO_PASSWORD", hide_env_values = true)]
    pub demo_password: Option<String>,
    /// Add an account unless it exists, and print its password
    #[arg(long, value_name = "NAME")]
    pub add_account: Vec<String>,
    /// Role of the accounts of --add-account
    #[arg(long, value_enum, default_value_t, requires = "add_account")]
    pub role: Role,
    /// Print a new password for an account, enable it, and revoke its tokens
    #[arg(long, value_name = "NAME")]
    pub reset_password: Vec<String>,
    /// Add a service with this token of at least 16 characters, which replaces its other tokens
    #[arg(long, value_name = "NAME=TOKEN", env = "SERVICE_TOKEN", hide_env_values = true)]
    pub service_token: Vec<String>,
}
