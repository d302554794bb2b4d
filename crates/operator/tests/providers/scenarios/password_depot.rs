//! Password Depot.

use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Once;
use std::{io, thread};

use coffer_sim::mocks::password_depot::PasswordDepot;
use serde_json::json;

use crate::harness::Scenario;

pub(crate) fn scenarios() -> Vec<Scenario> {
    let mut scenario =
        Scenario::new("passworddepot", mock, |mock| mock.entries.get_mut("web").unwrap().push('2'));
    scenario.hosts = &["depot.example.com"];
    scenario.object("v1", "Secret", "login")["stringData"] =
        json!({"username": PasswordDepot::USER, "password": PasswordDepot::PASSWORD});
    let auth = json!({"secretRef": {"credentials": {"name": "login"}}});
    scenario.store(
        "depot",
        json!({"passworddepot": {"host": "depot.example.com", "database": "shop", "auth": auth}}),
    );
    scenario.get("one", json!({"key": "web", "property": "pass"}));
    scenario.get("partial-names", json!({"key": "pro.data", "property": "login"}));
    scenario.get("fails-missing", json!({"key": "missing", "property": "pass"}));
    scenario.get("fails-property", json!({"key": "web"}));
    scenario.extract("entry", json!({"key": "prod.database"}));
    vec![scenario]
}

fn mock() -> PasswordDepot {
    static RELAY: Once = Once::new();
    // Set only in the sandbox. A replay needs no socket.
    if std::env::var_os("COFFER_OUTER_MOUNTS").is_some() {
        RELAY.call_once(relay);
    }
    let mut mock = PasswordDepot::default();
    let entries = [("web", "<é>\n"), ("prod/database", "nested")];
    mock.entries.extend(entries.map(|(path, password)| (path.to_owned(), password.to_owned())));
    mock
}

/// Both operators use the fixed port 8714, but the mock listens on 443.
fn relay() {
    let listener = TcpListener::bind("127.0.0.1:8714").unwrap();
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let Ok(server) = TcpStream::connect("127.0.0.1:443") else { continue };
            for (mut from, mut to) in
                [(client.try_clone().unwrap(), server.try_clone().unwrap()), (server, client)]
            {
                thread::spawn(move || {
                    let _ = io::copy(&mut from, &mut to);
                    let _ = to.shutdown(Shutdown::Both);
                });
            }
        }
    });
}
