//! The last steps of the demo: the operator waits for the pod that has the old value, and then ends the rotation.

use coffer_model::annotations::rotation::{Rotation, Stage};
use coffer_runtime::clock::SystemClock;
use coffer_types::time::Clock;
use k8s_openapi::api::core::v1::Pod;
use kube::api::DeleteParams;
use kube::{Api, Client};

use super::{LOOK, NAMESPACE, STEP_LIMIT, Show, refused, too_slow, trace};
use crate::cmd::rotate::Remainder;
use crate::exit::Failure;
use crate::print;

pub(super) async fn run(
    show: &mut Show,
    client: &Client,
    pod: &Pod,
    clock: &SystemClock,
) -> Result<(), Failure> {
    show.step("The rotation waits for whoever holds the old value")?;
    let held =
        rotation(client, clock, "the operator to find the holder", |it| !it.holders.is_empty()).await?;
    report(show, &held, clock)?;

    show.step("The pod is replaced, and the operator proves that nobody has the old value")?;
    show.line(
        "no controller owns this pod, so the demo replaces it; the operator restarts a Deployment itself",
    )?;
    let pods: Api<Pod> = Api::namespaced(client.clone(), NAMESPACE);
    let immediately = DeleteParams::default().grace_period(0);
    pods.delete("web", &immediately).await.map_err(|error| refused("deleting the pod", &error))?;
    pods.create(&Default::default(), pod).await.map_err(|error| refused("the new pod", &error))?;
    let finished =
        rotation(client, clock, "the rotation to finish", |it| it.stage == Stage::Finished).await?;
    show.line("")?;
    report(show, &finished, clock)
}

fn report(show: &Show, rotation: &Rotation, clock: &SystemClock) -> Result<(), Failure> {
    print::rotate::report(rotation, Some(&Remainder::default()), clock.now())
        .lines()
        .try_for_each(|line| show.line(line))
}

/// The record of the rotation, once it passes `test`.
async fn rotation(
    client: &Client,
    clock: &SystemClock,
    what: &str,
    test: fn(&Rotation) -> bool,
) -> Result<Rotation, Failure> {
    let until = clock.monotonic() + STEP_LIMIT;
    loop {
        match trace(client, None).await?.rotations.pop() {
            Some(record) if !record.previous().is_empty() && test(&record) => return Ok(record),
            record if until <= clock.monotonic() => {
                return Err(too_slow(what, &record.unwrap_or_default().obstacle));
            }
            _ => clock.sleep(LOOK * 10).await,
        }
    }
}
