//! Conversion of custom resources between versions by a webhook.
//!
//! [`review`] builds the requests and checks the responses, [`Converter`] calls the webhook, and
//! [`registry::Converted`] presents the store of a resource in one version.

pub(crate) mod registry;
mod review;

use std::sync::Arc;
use std::time::Duration;

use coffer_admission::webhook::{Resolve, ReviewVersion, Target, WebhookClient};
use coffer_types::codec::json;
use coffer_types::meta::Meta as _;
use coffer_types::random::{self, Random};
use coffer_types::time::Clock;
use coffer_types::{Status, Value};

use crate::wire::schemas::Schemas;

/// The timeout of one call to a CRD's conversion webhook, as upstream.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Upstream's message for a conversion webhook that times out.
const TIMEOUT_MESSAGE: &str = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
/// The largest number of objects in one call to a conversion webhook.
const BATCH_OBJECTS: usize = 500;
/// The limit on the bytes of the objects in one call to a conversion webhook. A single larger object is sent alone.
const BATCH_BYTES: usize = 4 * 1024 * 1024;

/// Converts the objects of one CRD between its versions, by calling its webhook.
pub(crate) struct Converter {
    schemas: Arc<Schemas>,
    review: Option<ReviewVersion>,
    /// The webhook's client, or the reason why its configuration cannot be used.
    client: Result<WebhookClient, String>,
    random: Arc<dyn Random>,
}

impl Converter {
    /// Builds the converter of a CRD, or returns `None` if its conversion strategy is not `Webhook`.
    pub(crate) fn of(
        definition: &Value,
        schemas: Arc<Schemas>,
        services: Arc<dyn Resolve>,
        clock: Arc<dyn Clock>,
        random: Arc<dyn Random>,
    ) -> Option<Self> {
        let conversion = definition.at(&["spec", "conversion"])?;
        if conversion.str_at(&["strategy"]) != "Webhook" {
            return None;
        }

        let nothing = Value::object();
        let config = conversion.at(&["webhook", "clientConfig"]).unwrap_or(&nothing);
        let client = Target::of(config).and_then(|target| {
            let mut client = WebhookClient::new(target, services, clock)?;
            client.overdue = TIMEOUT_MESSAGE;
            Ok(client)
        });

        let versions = conversion.at(&["webhook", "conversionReviewVersions"]).and_then(Value::as_array);
        let versions = versions.unwrap_or_default().iter().filter_map(Value::as_str);
        Some(Self { schemas, review: ReviewVersion::choose(versions), client, random })
    }

    /// Decodes, prunes and defaults stored bytes, in the version in which they are stored.
    fn decode_stored(&self, stored: &[u8]) -> Result<Value, Status> {
        let object = json::decode_untyped(stored).map_err(|error| Status::plain(error.to_string()))?.object;
        self.schemas.prune_and_default(object).map_err(Status::plain)
    }

    /// Converts the objects to `api_version`, in batches, and keeps their order. Objects that already have that
    /// version are not sent.
    pub(crate) async fn convert(
        &self,
        mut objects: Vec<Value>,
        api_version: &str,
    ) -> Result<Vec<Value>, Status> {
        if !self.schemas.contains(api_version) {
            let why = format!("request to convert CR to an invalid group/version: {api_version}");
            return Err(Status::plain(why));
        }

        let mut batch = Vec::new();
        let mut size = 0;
        for index in 0..objects.len() {
            let object = &mut objects[index];
            if object.api_version() == api_version {
                continue;
            }
            // An object that has only `apiVersion` and `kind` needs no webhook.
            if object.as_object().is_some_and(|members| members.len() == 2) && object.get("kind").is_some() {
                object.set(&["apiVersion"], api_version);
                continue;
            }

            let mut encoded = Vec::with_capacity(1024);
            json::encode_untyped(object, &mut encoded);
            if !batch.is_empty() && (batch.len() == BATCH_OBJECTS || BATCH_BYTES < size + encoded.len()) {
                self.call(&mut objects, std::mem::take(&mut batch), api_version).await?;
                size = 0;
            }
            size += encoded.len();
            batch.push((index, encoded));
        }

        if !batch.is_empty() {
            self.call(&mut objects, batch, api_version).await?;
        }
        Ok(objects)
    }

    /// Sends one batch to the webhook, and replaces its objects with the converted ones. Each entry of `batch` is an
    /// index into `objects` with that object's JSON.
    async fn call(
        &self,
        objects: &mut [Value],
        batch: Vec<(usize, Vec<u8>)>,
        api_version: &str,
    ) -> Result<(), Status> {
        let review = self.review.ok_or_else(|| Status::plain("no supported conversion review versions"))?;
        let uid = random::uuid(&*self.random).map_err(Status::internal)?;
        let (indices, encoded): (Vec<usize>, Vec<Vec<u8>>) = batch.into_iter().unzip();
        let source_type = indices.first().map(|index| review::type_of(&objects[*index])).unwrap_or_default();
        let failed = |why: String| {
            tracing::debug!(
                of = source_type,
                to = api_version,
                objects = indices.len(),
                "a conversion webhook failed"
            );
            Status::plain(format!("conversion webhook for {source_type} failed: {why}"))
        };

        // Send the objects in a ConversionReview, whose response must have as many.
        let client = self.client.as_ref().map_err(|why| failed(why.clone()))?;
        let body = review::request(review, &uid, api_version, &encoded).into();
        let response = client.post(body, CALL_TIMEOUT).await.map_err(|error| failed(error.text))?;
        drop(encoded);

        let converted = review::converted_objects(review, &uid, &response).map_err(failed)?;
        if converted.len() != indices.len() {
            return Err(Status::plain(format!(
                "conversion webhook for {source_type} returned {} objects, expected {}",
                converted.len(),
                indices.len()
            )));
        }

        // Check each result against its original, fit it to the schema of the new version, and store it in its place.
        for (index, converted) in indices.iter().zip(converted) {
            let original = &mut objects[*index];
            let mut checked = review::check(original, converted, api_version).map_err(Status::plain)?;
            self.schemas.trim(&mut checked, api_version);
            *original = checked;
        }
        Ok(())
    }
}
