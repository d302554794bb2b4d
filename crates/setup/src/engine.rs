//! The kinds of servers whose logins can be rotated.

use clap::ValueEnum;
use coffer_providers::login::connection_string::Protocol;

/// The kinds of servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Engine {
    /// PostgreSQL
    #[value(alias = "postgres")]
    Postgresql,
    /// MySQL or MariaDB
    #[value(alias = "mariadb")]
    Mysql,
    /// Redis or Valkey
    #[value(alias = "valkey")]
    Redis,
}

impl From<Protocol> for Engine {
    fn from(protocol: Protocol) -> Self {
        match protocol {
            Protocol::Postgresql => Self::Postgresql,
            Protocol::Mysql => Self::Mysql,
            Protocol::Redis => Self::Redis,
        }
    }
}

impl Engine {
    pub(crate) fn default_port(self) -> u16 {
        match self {
            Self::Postgresql => 5432,
            Self::Mysql => 3306,
            Self::Redis => 6379,
        }
    }
}
