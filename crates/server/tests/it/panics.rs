//! An admission plugin and a controller panic with the `Debug` output of a Secret. Its value must not appear in the
//! panic's message, the response or the log.

use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use coffer_auth::ports::{Admission, Admit, GroupResource, ServedResource};
use coffer_runtime::clock::SystemClock;
use coffer_server::controllers::{Action, Controller, Event};
use coffer_sim::marks::Mark;
use coffer_types::{Status, Value};
use parking_lot::Mutex;

use crate::support::{Client, Log, server_of, wait};

/// The Secret's value, which the test searches for.
const MARK: &str = "pAn1c+7Qz/x&Vw=9~Kp";
const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// The messages of all panics in this process, collected by a panic hook.
static PANIC_MESSAGES: LazyLock<Arc<Mutex<String>>> = LazyLock::new(|| {
    let messages = Arc::new(Mutex::new(String::new()));
    let kept = Arc::clone(&messages);
    let before = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        kept.lock().push_str(&format!("{panic}\n"));
        before(panic);
    }));
    messages
});

/// Panics as an admission plugin for the user `careless`, and as a controller for every change of the Secrets.
struct Careless;

#[async_trait]
impl Admit for Careless {
    async fn validate(
        &self,
        request: &Admission<'_>,
        object: Option<&Value>,
        _warnings: &mut Vec<String>,
    ) -> Result<(), Status> {
        if request.attributes.user.name != "careless" {
            return Ok(());
        }
        panic!("careless admission: {object:?} {:?} {:?}", request.old, request.attributes)
    }
}

impl Controller for Careless {
    fn name(&self) -> &'static str {
        "careless"
    }

    fn watches(&self, _served: &[ServedResource]) -> Vec<GroupResource> {
        vec![GroupResource { group: String::new(), resource: "secrets".to_owned() }]
    }

    fn step(&mut self, event: Event) -> Vec<Action> {
        if matches!(event, Event::Changed(..)) {
            panic!("careless controller: {event:?} {event:#?}");
        }
        Vec::new()
    }
}

#[tokio::test]
async fn a_panic_does_not_reveal_the_value_of_a_secret() {
    let mark = Mark::new(MARK);
    let messages = Arc::clone(&PANIC_MESSAGES);
    let log = Log::start();
    let api = server_of(
        Arc::new(SystemClock::new()),
        vec![Arc::new(Careless)],
        vec![Box::new(Careless)],
        Vec::new(),
    )
    .await;
    let client = Client::new(&api);
    let careless = Client::named(&api, "careless");
    let secret = |name: &str| {
        let encoded = STANDARD.encode(MARK);
        format!(
            r#"{{"metadata":{{"name":"{name}"}},"data":{{"v":"{encoded}"}},"stringData":{{"w":"{MARK}"}}}}"#
        )
    };

    let answer = careless.post(SECRETS, &secret("bad")).await;
    assert_eq!(answer.code, 500, "{}", answer.text);
    assert!(answer.text.contains("caused apiserver to panic"), "{}", answer.text);
    mark.assert_absent("the answer", &answer.bytes);
    assert!(messages.lock().contains("careless admission: "), "{}", messages.lock());

    // The plugin admits another user's Secret, which then reaches the controller.
    let kept = client.post(SECRETS, &secret("kept")).await;
    assert_eq!(kept.code, 201, "{}", kept.text);
    wait(|| messages.lock().contains("careless controller: ")).await;

    // The controller survives its panic, and receives the next change.
    let next = client.post(SECRETS, &secret("next")).await;
    assert_eq!(next.code, 201, "{}", next.text);
    wait(|| messages.lock().matches("careless controller: ").count() > 1).await;

    let changed = careless.put(&format!("{SECRETS}/kept"), &secret("kept")).await;
    assert_eq!(changed.code, 500, "{}", changed.text);
    mark.assert_absent("the answer to a change", &changed.bytes);
    mark.assert_absent("the panics' texts", messages.lock().as_bytes());
    assert!(log.text().contains("a handler panicked"), "{}", log.text());
    mark.assert_absent("the log", log.text());
}
