//! The fields of an `AuthenticationConfiguration`.

use crate::authorization::API_VERSIONS;
use crate::document::Shape::{Bool, List, String, Struct};
use crate::document::{Fields, Schema, Shape};

pub(super) const SCHEMA: Schema = Schema {
    kind: "AuthenticationConfiguration",
    api_versions: API_VERSIONS,
    fields: &[
        ("jwt", List(&Struct("JWTAuthenticator", JWT))),
        ("anonymous", Struct("AnonymousAuthConfig", ANONYMOUS)),
    ],
};
const ANONYMOUS: Fields =
    &[("enabled", Bool), ("conditions", List(&Struct("AnonymousAuthCondition", &[("path", String)])))];
const JWT: Fields = &[
    ("issuer", Struct("Issuer", ISSUER)),
    ("claimValidationRules", List(&Struct("ClaimValidationRule", CLAIM_RULE))),
    ("claimMappings", Struct("ClaimMappings", MAPPINGS)),
    ("userValidationRules", List(&Struct("UserValidationRule", USER_RULE))),
];
const ISSUER: Fields = &[
    ("url", String),
    ("discoveryURL", String),
    ("certificateAuthority", String),
    ("audiences", List(&String)),
    ("audienceMatchPolicy", String),
    ("egressSelectorType", String),
];
const CLAIM_RULE: Fields =
    &[("claim", String), ("requiredValue", String), ("expression", String), ("message", String)];
const USER_RULE: Fields = &[("expression", String), ("message", String)];
const MAPPINGS: Fields = &[
    ("username", PREFIXED),
    ("groups", PREFIXED),
    ("uid", Struct("ClaimOrExpression", &[("claim", String), ("expression", String)])),
    ("extra", List(&Struct("ExtraMapping", &[("key", String), ("valueExpression", String)]))),
];
const PREFIXED: Shape =
    Struct("PrefixedClaimOrExpression", &[("claim", String), ("prefix", String), ("expression", String)]);
