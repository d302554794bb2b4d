//! Finds the rights that the logins of a role do not share, because each is an account of its own on MySQL.
//!
//! The administrator may not read another account's grants, so the login is queried about itself.

use mysql_async::prelude::Queryable as _;

use super::{Mysql, grant_pattern, identifier, literal};
use crate::contract::Result;
use crate::login::sql::failure;

/// How many grants or routines a warning names.
const MAX_NAMED: usize = 5;
const ADVICE: &str = "To keep one account with all its rights, set user instead of role in the DatabaseLogin";

impl Mysql {
    /// A warning if somebody has given the connected login a grant that is not for its database.
    pub(super) async fn further_grants(&mut self) -> Result<Option<String>> {
        // With `FOR`, the result leaves out what the server gives to all users.
        let lines = self.client()?.query("SHOW GRANTS FOR CURRENT_USER()").await;
        let lines: Vec<String> = lines.map_err(|error| failure(&error))?;

        let grants = beyond_database(&lines, &self.database);
        Ok((!grants.is_empty()).then(|| {
            format!(
                "a login has grants that Coffer does not give to its successor: {}. {ADVICE}",
                list(&grants)
            )
        }))
    }

    /// Returns a warning if the connected login cannot read stored routines that another login of its role has created.
    /// The names of those logins start with `prefix`.
    pub(super) async fn unreadable_routines(&mut self, prefix: &str) -> Result<Option<String>> {
        let query = format!(
            "SELECT ROUTINE_NAME FROM information_schema.ROUTINES \
             WHERE ROUTINE_SCHEMA = {} AND ROUTINE_DEFINITION IS NULL \
             AND LEFT(CAST(DEFINER AS BINARY), {}) = {} ORDER BY 1 LIMIT {}",
            literal(&self.database),
            prefix.len(),
            literal(prefix),
            MAX_NAMED + 1
        );
        let names: Vec<String> = self.client()?.query(query).await.map_err(|error| failure(&error))?;

        Ok((!names.is_empty()).then(|| {
            format!(
                "a login cannot read the routines that another one has created, so a dump with --routines fails: {}. \
                 {ADVICE}",
                list(&names)
            )
        }))
    }
}

/// What the `lines` of `SHOW GRANTS` grant outside `database`, as in "SELECT ON `reports`.*".
fn beyond_database(lines: &[String], database: &str) -> Vec<String> {
    let own_scopes =
        [database, &grant_pattern(database)].map(|name| format!(" ON {}.* TO ", identifier(name)));
    let is_further = |line: &&String| !own_scopes.iter().any(|scope| line.contains(scope));

    // On MariaDB, the hash of the password follows the grantee.
    let granted = |line: &String| Some(line.strip_prefix("GRANT ")?.split_once(" TO ")?.0.to_owned());
    lines.iter().filter(is_further).filter_map(granted).filter(|it| it != "USAGE ON *.*").collect()
}

fn list(names: &[String]) -> String {
    let named = names[..names.len().min(MAX_NAMED)].join("; ");
    if MAX_NAMED < names.len() { named + "; and more" } else { named }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_grants_beyond_the_database_are_named_and_never_with_a_hash() {
        let lines = [
            "GRANT `auditor` TO `shop_a`@`%`",
            "GRANT USAGE ON *.* TO `shop_a`@`%` IDENTIFIED BY PASSWORD '*0123'",
            "GRANT PROCESS ON *.* TO `shop_a`@`%` IDENTIFIED BY PASSWORD '*0123'",
            r"GRANT ALL PRIVILEGES ON `shop\_db`.* TO `shop_a`@`%`",
            "GRANT SELECT ON `shop_db`.* TO `shop_a`@`%`",
            "GRANT SELECT, INSERT ON `reports`.`totals` TO `shop_a`@`%`",
            "SET DEFAULT ROLE `auditor` FOR `shop_a`@`%`",
        ];
        assert_eq!(
            beyond_database(&lines.map(str::to_owned), "shop_db"),
            ["`auditor`", "PROCESS ON *.*", "SELECT, INSERT ON `reports`.`totals`"]
        );
    }
}
