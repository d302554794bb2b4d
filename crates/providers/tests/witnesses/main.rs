//! `cargo xtask conformance witnesses`: providers against third-party servers, and vendors' SDKs against the mocks.

#![expect(clippy::unwrap_used, reason = "a test that cannot continue fails at that line")]

#[path = "../behaviour/injection.rs"]
mod injection;
#[path = "../behaviour/network.rs"]
mod network;
#[path = "../behaviour/subject.rs"]
mod subject;
#[path = "../behaviour/suite.rs"]
mod suite;
#[path = "../behaviour/world.rs"]
mod world;

#[cfg(feature = "barbican")]
mod barbican;
#[cfg(feature = "beyondtrust")]
mod beyondtrust;
#[cfg(feature = "chef")]
mod chef;
#[cfg(feature = "cloudsmith")]
mod cloudsmith;
#[cfg(feature = "dvls")]
mod dvls;
#[cfg(feature = "gitlab-deploy-token")]
mod gitlab_deploy_token;
#[cfg(feature = "infisical")]
mod infisical;
#[cfg(feature = "keepersecurity")]
mod keeper;
#[cfg(feature = "nebiusmysterybox")]
mod nebius;
#[cfg(feature = "ngrok")]
mod ngrok;
#[cfg(feature = "onepasswordsdk")]
mod onepassword_sdk;
#[cfg(feature = "ovh")]
mod ovh;
#[cfg(feature = "secretserver")]
mod secret_server;
#[cfg(feature = "volcengine")]
mod volcengine;
