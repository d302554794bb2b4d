//! Manages and tries the access keys of a user, at AWS or at a store with the same API.

use jiff::Timestamp;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::api::{client, xml};
use super::service::iam_region;
use super::session::operator_authority;
use super::{AccessKey, Failure, Service, Session, sts};
use crate::client::{Request, Response};
use crate::contract::{ProviderContext, Result};
use crate::login::Outcome;

/// The error codes with which STS and S3 reject a key.
const REJECTED: [&str; 3] = ["InvalidClientTokenId", "InvalidAccessKeyId", "SignatureDoesNotMatch"];
/// The most pages that are read of one list. IAM may truncate even a list of two keys.
const MAX_PAGES: usize = 20;

/// The service at which an IAM user's access keys are valid: AWS, or an object store with the same API.
pub(crate) struct Cloud<'a> {
    pub(crate) context: &'a ProviderContext,
    pub(crate) region: &'a str,
    /// The URLs of the IAM-compatible object store, or `None` for AWS.
    pub(crate) store: Option<Store<'a>>,
    pub(crate) authority: Option<Vec<u8>>,
}

/// The URLs of an IAM-compatible object store.
#[derive(Clone, Copy)]
pub(crate) struct Store<'a> {
    pub(crate) iam: &'a str,
    pub(crate) s3: &'a str,
}

/// The keys of one user, as an administrator sees them.
pub(crate) struct Keys<'a> {
    pub(crate) cloud: Cloud<'a>,
    pub(crate) administrator: Session,
    pub(crate) user: &'a str,
}

#[derive(Deserialize)]
pub(crate) struct Listed {
    #[serde(rename = "AccessKeyId")]
    pub(crate) id: String,
    #[serde(rename = "Status")]
    status: String,
    #[serde(rename = "CreateDate", default)]
    created: String,
}

impl Listed {
    pub(crate) fn is_active(&self) -> bool {
        self.status != "Inactive"
    }

    pub(crate) fn created(&self) -> Option<Timestamp> {
        self.created.parse().ok()
    }
}

impl Cloud<'_> {
    /// Tries `key` with a request that needs no permission.
    pub(crate) async fn try_key(&self, key: &AccessKey) -> Outcome {
        let result = match self.store {
            Some(store) => self.ask_s3(store.s3, key).await,
            None => self.ask_sts(key).await,
        };
        match result {
            Ok(()) => Outcome::Accepted,
            // The server's message may quote the key.
            Err(Failure { code, .. }) if REJECTED.contains(&&*code) => {
                Outcome::Rejected(format!("the server does not accept the key ({code})"))
            }
            Err(failure) => Outcome::Unreachable(failure.error.to_string()),
        }
    }

    async fn ask_sts(&self, key: &AccessKey) -> Result<(), Failure> {
        const ACTION: &str = "GetCallerIdentity";
        let request = Request::post(Service::STS.endpoint(self.context, self.region))
            .form(&[("Action", ACTION), sts::VERSION]);
        require_element(&self.send(Service::STS, ACTION, key, request).await?, "GetCallerIdentityResult")
    }

    async fn ask_s3(&self, url: &str, key: &AccessKey) -> Result<(), Failure> {
        let denial = match self.send(Service::S3, "ListBuckets", key, Request::get(url)).await {
            Err(failure) if failure.code == "AccessDenied" => failure,
            result => return require_element(&result?, "ListAllMyBucketsResult"),
        };

        // A denial shows a valid key only at a store that has another response to an invalid one.
        let wrong = AccessKey { secret: "wrong".to_owned().into(), ..key.clone() };
        match self.send(Service::S3, "ListBuckets", &wrong, Request::get(url)).await {
            Err(failure) if REJECTED.contains(&&*failure.code) => Ok(()),
            _ => {
                Err(denial.error.context("the key is invalid, or its user needs s3:ListAllMyBuckets").into())
            }
        }
    }

    async fn send(
        &self,
        service: Service,
        action: &'static str,
        key: &AccessKey,
        request: Request,
    ) -> Result<Response, Failure> {
        let region = if service == Service::IAM && self.store.is_none() {
            iam_region(self.region)
        } else {
            self.region
        };
        let authority = match &self.authority {
            None => operator_authority(self.context).await?,
            given => given.clone(),
        };
        let request = Request::from(key.sign(request, service, region).await?)
            .label(format!("{}:{action}", service.name))
            .execute_once(action == "CreateAccessKey");
        let response = client(self.context, service, authority)?.send(action, request).await?;
        if response.is_success() { Ok(response) } else { Err(Failure::of(&response)) }
    }
}

/// Fails unless the response has the XML element `name`. A web interface would return its page for any key.
fn require_element(response: &Response, name: &str) -> Result<(), Failure> {
    let is_present = String::from_utf8_lossy(response.body.expose()).contains(&format!("<{name}"));
    is_present.then_some(()).ok_or_else(|| response.malformed().into())
}

impl Keys<'_> {
    pub(crate) async fn list(&self) -> Result<Vec<Listed>, Failure> {
        #[derive(Default, Deserialize)]
        struct Members {
            #[serde(default)]
            member: Vec<Listed>,
        }
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        struct Output {
            access_key_metadata: Members,
            is_truncated: bool,
            marker: String,
        }

        let mut keys = Vec::new();
        let mut markers = Vec::<String>::new();
        loop {
            let mut parameters = vec![("UserName", self.user)];
            parameters.extend(markers.last().map(|it| ("Marker", it.as_str())));
            let response = self.call("ListAccessKeys", &parameters).await?;
            let page: Output = output(&response)?;
            keys.extend(page.access_key_metadata.member);
            if !page.is_truncated {
                return Ok(keys);
            }

            if page.marker.is_empty() || markers.contains(&page.marker) || MAX_PAGES <= markers.len() + 1 {
                return Err(response.error("the list of the user's keys does not end").into());
            }
            markers.push(page.marker);
        }
    }

    /// Creates an access key for the user, and returns its ID and its secret.
    pub(crate) async fn create(&self) -> Result<(String, String), Failure> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Created {
            access_key_id: String,
            secret_access_key: String,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Output {
            access_key: Created,
        }

        let Output { access_key } = output(&self.call("CreateAccessKey", &[("UserName", self.user)]).await?)?;
        Ok((access_key.access_key_id, access_key.secret_access_key))
    }

    pub(crate) async fn deactivate(&self, id: &str) -> Result<(), Failure> {
        let parameters = [("UserName", self.user), ("AccessKeyId", id), ("Status", "Inactive")];
        self.call("UpdateAccessKey", &parameters).await.map(drop)
    }

    pub(crate) async fn delete(&self, id: &str) -> Result<(), Failure> {
        self.call("DeleteAccessKey", &[("UserName", self.user), ("AccessKeyId", id)]).await.map(drop)
    }

    /// Returns when the key `id` was last used. `None` if it never was, or the server does not report it.
    pub(crate) async fn last_use(&self, id: &str) -> Option<Timestamp> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Use {
            last_used_date: String,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Output {
            access_key_last_used: Use,
        }

        let response = self.call("GetAccessKeyLastUsed", &[("AccessKeyId", id)]).await.ok()?;
        output::<Output>(&response).ok()?.access_key_last_used.last_used_date.parse().ok()
    }

    async fn call(&self, action: &'static str, parameters: &[(&str, &str)]) -> Result<Response, Failure> {
        let url = match self.cloud.store {
            Some(store) => store.iam.to_owned(),
            None => Service::IAM.endpoint(self.cloud.context, iam_region(self.cloud.region)),
        };
        let form = [&[("Action", action), ("Version", "2010-05-08")], parameters].concat();
        self.cloud
            .send(Service::IAM, action, &self.administrator.key().await?, Request::post(url).form(&form))
            .await
    }
}

fn output<T: DeserializeOwned>(response: &Response) -> Result<T> {
    #[derive(Deserialize)]
    struct Envelope<T> {
        #[serde(
            rename = "ListAccessKeysResult",
            alias = "CreateAccessKeyResult",
            alias = "GetAccessKeyLastUsedResult"
        )]
        result: T,
    }
    xml::<Envelope<T>>(&response.body).map(|it| it.result).ok_or_else(|| response.malformed())
}
