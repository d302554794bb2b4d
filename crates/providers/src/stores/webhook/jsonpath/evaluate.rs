//! Evaluation of a path on JSON text.

use serde_json::value::RawValue;

use super::{Error, Expression, Step, WORK_LIMIT};
use crate::json;
use crate::property::WORK_PER_STEP;

/// What visiting one JSON value counts for against a JSONPath's limit on work, in bytes, besides its length.
const VALUE_COST: usize = 256;

pub(super) fn evaluate(expression: &Expression, root: &str) -> Result<String, Error> {
    let meter = crate::budget::meter();
    let allowed = WORK_LIMIT.min(meter.steps_left() * WORK_PER_STEP);
    let mut evaluator = Evaluator { root, budget: allowed };
    let found = evaluator.value(expression, root);

    // An evaluation that the meter cut short costs more than the meter has left.
    let steps = match found {
        Err(Error::Limit) => allowed / WORK_PER_STEP + 1,
        _ => (allowed - evaluator.budget) / WORK_PER_STEP,
    };
    meter.spend(steps).map_err(|_| Error::Limit)?;
    found?.ok_or(Error::Missing)
}

struct Evaluator<'a> {
    root: &'a str,
    budget: usize,
}

impl<'a> Evaluator<'a> {
    /// Evaluates a JSONPath `expression` at the JSON value `current`. Returns `None` if a key is missing.
    fn value(&mut self, expression: &Expression, current: &'a str) -> Result<Option<String>, Error> {
        match expression {
            Expression::Literal(text) => self.charge(text).map(|()| Some(text.clone())),
            Expression::Root(steps) => self.path(steps, self.root),
            Expression::Current(steps) => self.path(steps, current),
            Expression::Compare { operands, equal } => {
                let both = self.value(&operands[0], current)?.zip(self.value(&operands[1], current)?);

                Ok(both
                    .map(|(left, right)| (json::is_same_when_rounded(&left, &right) == *equal).to_string()))
            }
        }
    }

    fn path(&mut self, steps: &[Step], start: &'a str) -> Result<Option<String>, Error> {
        let mut values = vec![start];
        for step in steps {
            for value in std::mem::take(&mut values) {
                self.step(step, value, &mut values)?;
            }
        }
        values.iter().try_for_each(|value| self.charge(value))?;
        let single = steps.iter().all(|step| matches!(step, Step::Child(_)));
        Ok(if single { values.pop().map(str::to_owned) } else { Some(format!("[{}]", values.join(","))) })
    }

    fn step(&mut self, step: &Step, value: &'a str, found: &mut Vec<&'a str>) -> Result<(), Error> {
        match step {
            Step::Child(key) => found.extend(self.child(value, key)?),
            Step::Union(keys) => {
                for key in keys {
                    found.extend(self.child(value, key)?);
                }
            }
            Step::Wildcard => found.extend(self.children(value)?),
            Step::Descendants => {
                found.push(value);
                self.children(value)?.into_iter().try_for_each(|child| self.step(step, child, found))?;
            }
            Step::Slice(bounds) if value.starts_with('[') => {
                found.extend(slice(&self.children(value)?, *bounds))
            }
            Step::Slice(_) => {}
            Step::Filter(condition) => {
                for child in self.children(value)? {
                    if self.value(condition, child)?.is_some_and(is_true) {
                        found.push(child);
                    }
                }
            }
        }
        Ok(())
    }

    fn child(&mut self, parent: &'a str, key: &Expression) -> Result<Option<&'a str>, Error> {
        self.charge(parent)?;
        let lookup = |key: String| match json::members(parent) {
            Some(members) => members.into_iter().rfind(|(name, _)| *name == key).map(|(_, value)| value),
            None => json::items(parent)?.get(key.parse::<usize>().ok()?).copied(),
        };
        Ok(self.value(key, parent)?.map(unquote).and_then(lookup).map(RawValue::get))
    }

    fn children(&mut self, parent: &'a str) -> Result<Vec<&'a str>, Error> {
        self.charge(parent)?;
        let members = || Some(json::members(parent)?.into_iter().map(|(_, value)| value).collect());
        let children = json::items(parent).or_else(members).unwrap_or_default();
        children.into_iter().map(|child| self.charge("").map(|()| child.get())).collect()
    }

    fn charge(&mut self, value: &str) -> Result<(), Error> {
        self.budget = self.budget.checked_sub(VALUE_COST + value.len()).ok_or(Error::Limit)?;
        Ok(())
    }
}

/// Applies `[start:end:step]`. As in Go, the bounds are compared before negative ones are resolved, and a negative
/// step reverses the range.
fn slice<'a>(items: &[&'a str], [start, end, step]: [i32; 3]) -> Vec<&'a str> {
    let magnitude = |number: i32| number.unsigned_abs() as usize;
    let index = |bound: i32| match bound {
        ..0 => items.len().saturating_sub(magnitude(bound)),
        _ => items.len().min(magnitude(bound)),
    };
    let range =
        items.get(index(start)..index(end)).filter(|_| start <= end).unwrap_or_default().iter().copied();
    let stride = magnitude(step).max(1);
    if step < 0 { range.rev().step_by(stride).collect() } else { range.step_by(stride).collect() }
}

fn unquote(value: String) -> String {
    json::string(&value).unwrap_or(value)
}

fn is_true(value: String) -> bool {
    let text = unquote(value);
    matches!(text.as_str(), "true" | "TRUE") || text.parse::<f64>().is_ok_and(|number| number != 0.0)
}
