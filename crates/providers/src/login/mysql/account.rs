//! What an account can learn about itself.

use mysql_async::prelude::Queryable as _;

use super::{Mysql, grant_pattern, identifier};
use crate::contract::Result;
use crate::login::OwnAccount;
use crate::login::sql::failure;

impl Mysql {
    pub(super) async fn describe_account(&mut self) -> Result<OwnAccount> {
        let account = self.client()?.query_first("SELECT CURRENT_USER()").await;
        let account: String = account.map_err(|error| failure(&error))?.unwrap_or_default();
        let (name, host) = account.rsplit_once('@').unwrap_or_default();

        let lines = self.client()?.query("SHOW GRANTS FOR CURRENT_USER()").await;
        let lines: Vec<String> = lines.map_err(|error| failure(&error))?;
        Ok(OwnAccount {
            name: name.to_owned(),
            host: Some(host.to_owned()),
            privileges: on_database(&lines, &self.database),
            is_superuser: lines.iter().any(|it| it.starts_with("GRANT ALL PRIVILEGES ON *.* TO ")),
        })
    }
}

/// The privileges that the `lines` of `SHOW GRANTS` grant on all of `database`, and on it by name.
fn on_database(lines: &[String], database: &str) -> Vec<String> {
    let scopes = [database, &grant_pattern(database)].map(|name| format!("{}.* TO ", identifier(name)));
    let grants = lines.iter().filter_map(|line| line.strip_prefix("GRANT ")?.split_once(" ON "));
    let is_list = |text: &str| text.chars().all(|it| it.is_ascii_uppercase() || ", ".contains(it));
    let mut own = grants.filter(|(list, rest)| is_list(list) && scopes.iter().any(|it| rest.starts_with(it)));

    // The server applies only one of the grants whose pattern matches, so several give what they have in common.
    let names =
        |list: &'_ str| Vec::from_iter(list.split(", ").filter(|it| *it != "USAGE").map(str::to_owned));
    let mut privileges = own.next().map(|(list, _)| names(list)).unwrap_or_default();
    for (list, _) in own.filter(|(list, _)| *list != "ALL PRIVILEGES") {
        let has_all = privileges == ["ALL PRIVILEGES"];
        privileges = names(list).into_iter().filter(|it| has_all || privileges.contains(it)).collect();
    }
    privileges
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_grants_on_the_whole_database_count() {
        for (lines, expected) in [
            (&[r"GRANT SELECT, SHOW VIEW ON `my\_shop`.* TO `a`@`%`"][..], "SELECT,SHOW VIEW"),
            (&["GRANT ALL PRIVILEGES ON `my_shop`.* TO `a`@`%` WITH GRANT OPTION"], "ALL PRIVILEGES"),
            (
                &[
                    "GRANT ALL PRIVILEGES ON `my_shop`.* TO `a`@`%`",
                    r"GRANT SELECT ON `my\_shop`.* TO `a`@`%`",
                ],
                "SELECT",
            ),
            (&["GRANT INSERT ON `my_shop`.`orders` TO `a`@`%`", "GRANT DROP ON `other`.* TO `a`@`%`"], ""),
        ] {
            let lines = Vec::from_iter(lines.iter().map(|it| (*it).to_owned()));
            assert_eq!(on_database(&lines, "my_shop").join(","), expected);
        }
    }
}
