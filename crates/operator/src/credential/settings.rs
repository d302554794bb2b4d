//! The mistakes in the annotations of an ExternalSecret that stop its refreshes. Pure.
//!
//! The controller, the plan and the validator of manifests all call this module, so they cannot disagree.

use coffer_model::annotations::login::CHECK;
use coffer_model::annotations::names::{self, Kind, Mistake, values};
use coffer_model::annotations::rotation::{KEEP_FOR, RETIRE, RETIRE_AFTER};
use coffer_model::{Labels, duration};
use coffer_resolver::spec::{ExternalSecret, Spec};

use super::ledger::owner::{is_annotated, is_rotatable};
use super::observe::login::Setting;

/// The invalid annotations of `object`: first those that cannot be parsed, then those that do not fit `spec` or each
/// other.
pub(crate) fn errors(object: &ExternalSecret, spec: &Spec) -> Vec<Mistake> {
    let mut errors = names::mistakes(Kind::ExternalSecret, &Labels::new(), &object.annotations);
    errors.retain(|mistake| mistake.is_error);

    let keep_for = object.annotations.get(KEEP_FOR).and_then(|text| duration::parse(text));
    let retire_after = object.annotations.get(RETIRE_AFTER).and_then(|text| values::retire_after(text));
    if retire_after.is_some() && retire_after < keep_for {
        let message = format!("the annotation {RETIRE_AFTER} must not be shorter than {KEEP_FOR}");
        errors.push(Mistake::invalid_annotation(RETIRE_AFTER, message));
    }
    if is_annotated(object) && !is_rotatable(spec) {
        let message = format!(
            "the annotation {RETIRE} needs a target that is a Secret, is written and is not immutable"
        );
        errors.push(Mistake::invalid_annotation(RETIRE, message));
    }
    if let Err(message) =
        Setting::of(object).and_then(|it| it.map_or(Ok(()), |it| it.require_supported_scheme(spec)))
    {
        errors.push(Mistake::invalid_annotation(CHECK, message));
    }
    errors
}
