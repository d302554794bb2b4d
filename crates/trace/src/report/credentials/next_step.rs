//! The command that a credential's row suggests. Pure.

use coffer_model::annotations::replace_by::REPLACE_BY;
use coffer_model::annotations::rotation::PAUSED;

use super::credential::State;
use super::place::{Place, Replacement};
use crate::search::options::Options;

/// The command that makes a credential rotate, or shows who provides and who uses a failing one, or
/// else one that sets a reminder. It is empty if none applies.
/// The first of the `places` is the main one.
pub(super) fn for_credential(places: &[Place], state: State, options: &Options) -> String {
    let main = &places[0];
    let command = |program, place: &Place, verb, rest: &[&str]| {
        let secret = format!("secret/{}", place.secret.name);
        options.command(program, &place.secret.namespace, &[&[verb, secret.as_str()], rest].concat())
    };
    let login =
        places.iter().find(|it| it.found.can_be_set_up && it.secret == main.secret && !main.has_controller);

    match (main.replacement, login) {
        (Replacement::Scheduled, _) if state == State::Ok => String::new(),
        (Replacement::Scheduled, _) => command("coffer", main, "trace", &[]),
        (Replacement::Paused, _) => {
            let writer = format!("externalsecret/{}", main.writer);
            options.command("kubectl", &main.secret.namespace, &["annotate", &writer, &format!("{PAUSED}-")])
        }
        (_, Some(login)) => command("coffer", login, "setup", &["--password-key", &login.found.key]),
        _ if state == State::NeverRotated => {
            command("kubectl", main, "annotate", &[&format!("{REPLACE_BY}=90d")])
        }
        _ if state <= State::Expiring => command("coffer", main, "trace", &[]),
        _ => String::new(),
    }
}
