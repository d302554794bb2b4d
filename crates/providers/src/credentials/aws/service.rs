//! The AWS services that Coffer calls, and their endpoints.

use crate::contract::{ProviderContext, Result, config};
use crate::credentials::oauth::is_host_label;

/// An AWS partition: a set of regions with domains of its own, such as China or GovCloud.
#[derive(Clone, Copy, PartialEq)]
struct Partition {
    /// The start of the names of its regions.
    prefix: &'static str,
    domain: &'static str,
    dual_stack_domain: &'static str,
    /// IAM has one endpoint for the whole partition, whose requests are signed for this region.
    iam_region: &'static str,
}

impl Partition {
    const STANDARD: Self = Self::new("", "amazonaws.com", "api.aws", "us-east-1");
    const GOV: Self = Self::new("us-gov-", "amazonaws.com", "api.aws", "us-gov-west-1");
    const CHINA: Self = Self::new("cn-", "amazonaws.com.cn", "api.amazonwebservices.com.cn", "cn-north-1");
    const EUROPE: Self = Self::new("eusc-", "amazonaws.eu", "api.amazonwebservices.eu", "eusc-de-east-1");
    const ISO: Self = Self::new("us-iso-", "c2s.ic.gov", "api.aws.ic.gov", "us-iso-east-1");
    const ISO_B: Self = Self::new("us-isob-", "sc2s.sgov.gov", "api.aws.scloud", "us-isob-east-1");
    const ISO_E: Self = Self::new("eu-isoe-", "cloud.adc-e.uk", "api.cloud-aws.adc-e.uk", "eu-isoe-west-1");
    const ISO_F: Self = Self::new("us-isof-", "csp.hci.ic.gov", "api.aws.hci.ic.gov", "us-isof-south-1");

    const fn new(
        prefix: &'static str,
        domain: &'static str,
        dual_stack_domain: &'static str,
        iam_region: &'static str,
    ) -> Self {
        Self { prefix, domain, dual_stack_domain, iam_region }
    }

    fn of(region: &str) -> Self {
        let others = [Self::GOV, Self::CHINA, Self::EUROPE, Self::ISO, Self::ISO_B, Self::ISO_E, Self::ISO_F];
        others.into_iter().find(|it| region.starts_with(it.prefix)).unwrap_or(Self::STANDARD)
    }

    /// Returns the part of IAM's host name that replaces the region, if there is one.
    fn iam_location(self, fips: bool, dual_stack: bool) -> Option<&'static str> {
        match (self, fips, dual_stack) {
            (Self::GOV, ..) => Some("us-gov"),
            (Self::STANDARD, _, true) | (Self::CHINA | Self::EUROPE, false, true) => Some("global"),
            (Self::STANDARD, _, false) => None,
            (_, false, false) | (Self::ISO | Self::ISO_B, true, false) => Some(self.iam_region),
            _ => None,
        }
    }
}

/// An AWS service.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct Service {
    /// The name in signatures and host names.
    pub(super) name: &'static str,
    /// The name in the SDKs' environment variables.
    id: &'static str,
    /// The prefix of `X-Amz-Target`.
    pub(super) target: &'static str,
    /// The provider label of call metrics.
    pub(super) label: &'static str,
}

impl Service {
    pub(crate) const SECRETS_MANAGER: Self =
        Self::new("secretsmanager", "SECRETS_MANAGER", "secretsmanager", "AWS/SecretsManager");
    pub(crate) const SSM: Self = Self::new("ssm", "SSM", "AmazonSSM", "AWS/ParameterStore");
    pub(crate) const ACM: Self = Self::new("acm", "ACM", "CertificateManager", "AWS/CertificateManager");
    pub(crate) const TAGGING: Self = Self::new(
        "tagging",
        "RESOURCE_GROUPS_TAGGING_API",
        "ResourceGroupsTaggingAPI_20170126",
        Self::ACM.label,
    );
    pub(crate) const ECR: Self = Self::new("ecr", "ECR", "AmazonEC2ContainerRegistry_V20150921", "AWS/ECR");
    pub(crate) const ECR_PUBLIC: Self =
        Self::new("ecr-public", "ECR_PUBLIC", "SpencerFrontendService", "AWS/ECR");
    pub(super) const STS: Self = Self::new("sts", "STS", "", "AWS/STS");
    pub(super) const IAM: Self = Self::new("iam", "IAM", "", "AWS/IAM");
    pub(super) const S3: Self = Self::new("s3", "S3", "", "AWS/S3");

    const fn new(name: &'static str, id: &'static str, target: &'static str, label: &'static str) -> Self {
        Self { name, id, target, label }
    }

    /// The URL to call: ESO's override, the SDKs' overrides, or the region's endpoint.
    pub(super) fn endpoint(self, context: &ProviderContext, region: &str) -> String {
        let eso_id = if self == Self::SECRETS_MANAGER { "SECRETSMANAGER" } else { self.id };
        let overrides =
            [&format!("AWS_{eso_id}_ENDPOINT"), &format!("AWS_ENDPOINT_URL_{}", self.id), "AWS_ENDPOINT_URL"];
        if let Some(url) = overrides.iter().find_map(|name| context.variable(name)) {
            return format!("{}/", url.trim_end_matches('/'));
        }
        let enabled = |name| context.variable(name).is_some_and(|value| value.eq_ignore_ascii_case("true"));
        self.variant_url(region, enabled("AWS_USE_FIPS_ENDPOINT"), enabled("AWS_USE_DUALSTACK_ENDPOINT"))
    }

    /// The standard endpoint in `region`.
    pub(crate) fn url(self, region: &str) -> String {
        self.variant_url(region, false, false)
    }

    fn variant_url(self, region: &str, fips: bool, dual_stack: bool) -> String {
        let partition = Partition::of(region);
        // Some standard endpoints already have the property, and no variant.
        let is_dual_stack_anyway = matches!(
            (self, partition, fips),
            (Self::SECRETS_MANAGER, Partition::STANDARD | Partition::GOV, _)
                | (Self::SECRETS_MANAGER, Partition::CHINA, false)
        );
        let is_fips_anyway = matches!(
            (self, partition, dual_stack),
            (Self::IAM, Partition::GOV, _) | (Self::STS | Self::SSM | Self::ACM, Partition::GOV, false)
        );

        let prefix = match (self, partition, fips, dual_stack) {
            (Self::ECR_PUBLIC, Partition::STANDARD, false, true) => "",
            (Self::ECR_PUBLIC, ..) | (Self::ECR, _, _, false) => "api.",
            _ => "",
        };
        let suffix = if fips && !is_fips_anyway { "-fips" } else { "" };
        let location =
            if self == Self::IAM { partition.iam_location(fips, dual_stack) } else { Some(region) };
        let location = location.map(|it| format!("{it}.")).unwrap_or_default();
        let domain =
            if dual_stack && !is_dual_stack_anyway { partition.dual_stack_domain } else { partition.domain };
        format!("https://{prefix}{}{suffix}.{location}{domain}/", self.name)
    }
}

/// The region in which the partition of `region` has IAM.
pub(super) fn iam_region(region: &str) -> &str {
    Partition::of(region).iam_region
}

/// Rejects a region that would send signed requests outside AWS.
pub(crate) fn check_region(region: &str) -> Result<()> {
    if is_host_label(region) { Ok(()) } else { Err(config(format!("region not found: {region}"))) }
}

/// The region in the operator's environment.
pub(super) fn default_region(context: &ProviderContext) -> Option<&str> {
    context.variable("AWS_REGION").or_else(|| context.variable("AWS_DEFAULT_REGION"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_equal_those_of_botocore() {
        let services = [
            Service::IAM,
            Service::STS,
            Service::SSM,
            Service::SECRETS_MANAGER,
            Service::ACM,
            Service::TAGGING,
            Service::ECR,
            Service::ECR_PUBLIC,
        ];
        let lines = Vec::from_iter(include_str!("endpoints.txt").lines().filter(|it| !it.starts_with('#')));
        assert_eq!(lines.len(), services.len() * 8);
        for line in lines {
            let words = Vec::from_iter(line.split(' '));
            let service = services.into_iter().find(|it| it.name == words[0]).unwrap();
            let region = if service == Service::IAM { iam_region(words[1]) } else { words[1] };
            assert_eq!(region, words[2]);

            let variants = [(false, false), (true, false), (false, true), (true, true)];
            let urls = variants.map(|(fips, dual_stack)| service.variant_url(region, fips, dual_stack));
            assert_eq!(
                urls.to_vec(),
                Vec::from_iter(words[3..].iter().map(|host| format!("https://{host}/")))
            );
        }
    }
}
