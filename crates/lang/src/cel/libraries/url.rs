//! URLs as CEL values.

use std::any::Any;

use coffer_types::go::url::Url;
pub(super) use coffer_types::go::url::is_request_uri;

use crate::cel::error::Error;
use crate::cel::types::Type;
use crate::cel::value::Opaque;

/// The type of URLs.
pub(super) fn url_type() -> Type {
    Type::object("kubernetes.URL")
}

impl Opaque for Url {
    fn type_of(&self) -> Type {
        url_type()
    }

    fn equals(&self, other: &dyn Opaque) -> Result<bool, Error> {
        let other = other.as_any().downcast_ref::<Self>().ok_or_else(Error::no_such_overload)?;
        Ok(self.to_string() == other.to_string())
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}
