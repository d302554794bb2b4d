//! Type unification: decides whether one type is assignable to another, and binds type variables to make it so.

use std::cell::Cell;

use crate::cel::limits::NESTING;
use crate::cel::types::Type;

/// The most parts of types that the check of one expression may visit. Types share their parts, so each
/// level of `{x: x}` doubles the work.
const MAX_VISITS: u32 = 400_000;

/// The types that the type variables are bound to so far.
#[derive(Default)]
pub(crate) struct Mapping {
    bindings: Vec<Option<Type>>,
    /// The previous bindings of the type variables that the current comparison of types has changed, which are restored
    /// if it fails.
    undo_log: Vec<(u32, Option<Type>)>,
    visits: Cell<u32>,
}

impl Mapping {
    /// Whether the types have grown beyond the limits, which invalidates all later results.
    pub(crate) fn limit_exceeded(&self) -> bool {
        MAX_VISITS < self.visits.get()
    }

    /// Counts one step of type checking, `depth` levels inside a type, and returns whether the limits on work and
    /// nesting still hold.
    fn visit(&self, depth: usize) -> bool {
        let weight = if NESTING < depth { MAX_VISITS } else { u32::from(1 < depth) };
        self.visits.set(self.visits.get().saturating_add(weight));
        !self.limit_exceeded()
    }

    /// Counts every part of a type, and returns whether the limits still hold.
    pub(crate) fn within_limits(&self, declared: &Type, depth: usize) -> bool {
        self.visit(depth)
            && declared.parameters().into_iter().all(|inner| self.within_limits(inner, depth + 1))
    }

    /// Creates an unbound type variable.
    pub(crate) fn fresh(&mut self) -> Type {
        self.bindings.push(None);
        Type::Variable((self.bindings.len() - 1) as u32)
    }

    fn find(&self, declared: &Type) -> Option<&Type> {
        match declared {
            Type::Variable(number) => self.bindings[*number as usize].as_ref(),
            _ => None,
        }
    }

    fn set(&mut self, variable: &Type, declared: Type) {
        if let Type::Variable(number) = variable {
            let old = self.bindings[*number as usize].replace(declared);
            self.undo_log.push((*number, old));
        }
    }

    /// Whether `one` can be used as `other`. A failed attempt leaves the bindings unchanged.
    pub(crate) fn assignable(&mut self, one: &Type, other: &Type) -> bool {
        self.with_rollback(|mapping| mapping.fits(one, other, 0))
    }

    /// Whether each of `ones` can be used as its counterpart. A failed attempt leaves the bindings unchanged.
    pub(crate) fn all_assignable(&mut self, ones: &[Type], others: &[Type]) -> bool {
        self.with_rollback(|mapping| {
            ones.len() == others.len()
                && ones.iter().zip(others).all(|(one, other)| mapping.fits(one, other, 0))
        })
    }

    fn with_rollback(&mut self, decide: impl FnOnce(&mut Self) -> bool) -> bool {
        self.undo_log.clear();
        let fits = decide(self);
        if !fits {
            for (number, old) in self.undo_log.drain(..).rev() {
                self.bindings[number as usize] = old;
            }
        }
        fits
    }

    /// Whether `one` can be used as `other`, binding type variables as needed. The caller undoes them after a
    /// failure.
    fn fits(&mut self, one: &Type, other: &Type, depth: usize) -> bool {
        if !self.visit(depth) {
            return false;
        }

        if matches!(other, Type::Variable(_)) {
            let (valid, was_bound) = self.bind(one, other, depth);
            if valid || was_bound {
                return valid;
            }
        }
        if matches!(one, Type::Variable(_)) {
            return self.bind(other, one, depth).0;
        }

        if one.is_dyn_or_error() || other.is_dyn_or_error() {
            return true;
        }
        match (one, other) {
            (Type::Null, _) => nullable(other),
            (_, Type::Null) => nullable(one),
            (Type::Wrapper(inner), _) => other == one || **inner == *other,
            (_, Type::Wrapper(inner)) => **inner == *one,
            (Type::Type(_), Type::Type(_)) => true,
            (Type::List(one), Type::List(other)) => self.fits(one, other, depth + 1),
            (Type::Map(one), Type::Map(other)) => {
                self.fits(&one.0, &other.0, depth + 1) && self.fits(&one.1, &other.1, depth + 1)
            }
            (Type::Opaque(one, inner), Type::Opaque(other, others)) => {
                one == other
                    && inner.len() == others.len()
                    && inner.iter().zip(others.iter()).all(|(one, other)| self.fits(one, other, depth + 1))
            }
            _ => one == other,
        }
    }

    /// Tries to bind `variable` to `declared`, generalizing an earlier binding if necessary.
    ///
    /// Returns whether that succeeded, and whether the variable was already bound.
    fn bind(&mut self, declared: &Type, variable: &Type, depth: usize) -> (bool, bool) {
        if declared == variable {
            return (true, true);
        }
        if let Some(found) = self.find(variable).cloned() {
            if *declared == found {
                return (true, true);
            }
            if self.fits(declared, &found, depth + 1) {
                let general = most_general(declared, &found);
                if self.free_of(variable, &general, depth + 1) {
                    self.set(variable, general);
                }
                return (true, true);
            }
            return (false, true);
        }
        if self.free_of(variable, declared, depth + 1) {
            self.set(variable, declared.clone());
            return (true, false);
        }
        (false, false)
    }

    /// Whether the type variable does not occur within `declared`. Binding it to a type that contains it would create
    /// an infinite type.
    fn free_of(&self, variable: &Type, declared: &Type, depth: usize) -> bool {
        if !self.visit(depth) {
            return false;
        }
        if variable == declared {
            return false;
        }
        match declared {
            Type::Variable(_) => {
                self.find(declared).is_none_or(|found| self.free_of(variable, found, depth + 1))
            }
            _ => declared.parameters().into_iter().all(|inner| self.free_of(variable, inner, depth + 1)),
        }
    }

    /// Replaces the bound type variables in `declared`. Unbound ones become `dyn` if `to_dyn` is set.
    pub(crate) fn substitute(&self, declared: &Type, to_dyn: bool) -> Type {
        self.substitute_at_depth(declared, to_dyn, 0)
    }

    fn substitute_at_depth(&self, declared: &Type, to_dyn: bool, depth: usize) -> Type {
        if !self.visit(depth) {
            return Type::Error;
        }
        if let Some(found) = self.find(declared) {
            return self.substitute_at_depth(found, to_dyn, depth + 1);
        }
        match declared {
            Type::Variable(_) if to_dyn => Type::Dyn,
            Type::List(element) => Type::list(self.substitute_at_depth(element, to_dyn, depth + 1)),
            Type::Map(entry) => Type::map(
                self.substitute_at_depth(&entry.0, to_dyn, depth + 1),
                self.substitute_at_depth(&entry.1, to_dyn, depth + 1),
            ),
            Type::Opaque(name, inner) if !inner.is_empty() => Type::Opaque(
                name.clone(),
                inner.iter().map(|inner| self.substitute_at_depth(inner, to_dyn, depth + 1)).collect(),
            ),
            Type::Type(Some(inner)) => Type::type_of(self.substitute_at_depth(inner, to_dyn, depth + 1)),
            _ => declared.clone(),
        }
    }
}

fn nullable(declared: &Type) -> bool {
    matches!(
        declared,
        Type::Null
            | Type::Wrapper(_)
            | Type::Opaque(..)
            | Type::Object(_)
            | Type::Timestamp
            | Type::Duration
            | Type::Dyn
            | Type::Error
    )
}

/// Returns the more general of two compatible types.
pub(crate) fn most_general(one: &Type, other: &Type) -> Type {
    if less_specific(one, other) { one.clone() } else { other.clone() }
}

/// Whether `one` is as specific as `other` or less.
fn less_specific(one: &Type, other: &Type) -> bool {
    if matches!(one, Type::Dyn | Type::Variable(_) | Type::Param(_)) {
        return true;
    }
    if matches!(other, Type::Dyn | Type::Variable(_) | Type::Param(_)) {
        return false;
    }
    match (one, other) {
        (Type::List(one), Type::List(other)) => less_specific(one, other),
        (Type::Map(one), Type::Map(other)) => {
            less_specific(&one.0, &other.0) && less_specific(&one.1, &other.1)
        }
        (Type::Type(_), Type::Type(_)) => true,
        (Type::Opaque(one, inner), Type::Opaque(other, others)) => {
            one == other
                && inner.len() == others.len()
                && inner.iter().zip(others.iter()).all(|(one, other)| less_specific(one, other))
        }
        _ => one == other,
    }
}

/// `declared` with the parameters `names` replaced by `replacements`.
pub(crate) fn instantiate(declared: &Type, names: &[&str], replacements: &[Type]) -> Type {
    match declared {
        Type::Param(name) => names
            .iter()
            .position(|candidate| **candidate == **name)
            .map_or_else(|| declared.clone(), |position| replacements[position].clone()),
        Type::List(element) => Type::list(instantiate(element, names, replacements)),
        Type::Map(entry) => {
            Type::map(instantiate(&entry.0, names, replacements), instantiate(&entry.1, names, replacements))
        }
        Type::Opaque(name, inner) if !inner.is_empty() => Type::Opaque(
            name.clone(),
            inner.iter().map(|inner| instantiate(inner, names, replacements)).collect(),
        ),
        Type::Type(Some(inner)) => Type::type_of(instantiate(inner, names, replacements)),
        _ => declared.clone(),
    }
}

/// Adds the names of the type parameters in `declared` to `names`, without duplicates.
pub(crate) fn parameters<'t>(declared: &'t Type, names: &mut Vec<&'t str>) {
    match declared {
        Type::Param(name) => {
            if !names.contains(&&**name) {
                names.push(name);
            }
        }
        _ => declared.parameters().into_iter().for_each(|inner| parameters(inner, names)),
    }
}
