//! Negotiates the API version of the reviews that are exchanged with a webhook.

/// The API version of an AdmissionReview or a ConversionReview.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReviewVersion {
    /// In `v1`, a response must repeat the type and the UID of its request.
    V1,
    /// In `v1beta1`, the UID of a response is not checked, and its type may be omitted.
    V1Beta1,
}

impl ReviewVersion {
    /// Returns the first of a webhook's preferred versions that this server supports.
    pub fn choose<'a>(versions: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        versions.into_iter().find_map(|version| match version {
            "v1" => Some(Self::V1),
            "v1beta1" => Some(Self::V1Beta1),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cases of upstream's TestCreateConversionReviewObjects.
    #[test]
    fn the_first_version_that_is_known_is_spoken() {
        for (versions, expected) in [
            (&[][..], None),
            (&["v1alpha1", "v2"], None),
            (&["v1"], Some(ReviewVersion::V1)),
            (&["v1beta1"], Some(ReviewVersion::V1Beta1)),
            (&["v1", "v1beta1"], Some(ReviewVersion::V1)),
            (&["v1beta1", "v1"], Some(ReviewVersion::V1Beta1)),
            (&["v1alpha1", "v1beta1", "v1"], Some(ReviewVersion::V1Beta1)),
        ] {
            assert_eq!(ReviewVersion::choose(versions.iter().copied()), expected, "{versions:?}");
        }
    }
}
