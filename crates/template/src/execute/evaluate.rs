//! Evaluates pipelines, fields and calls with Go's typing rules.

use super::Executor;
use crate::engine::MissingKey;
use crate::error::{Fallible, Fault};
use crate::functions::{self, Function, Type};
use crate::syntax::{Number, Operand, Pipeline, Span, Term};
use crate::text::{quote, utf8};
use crate::value::Value;

/// The inputs of an operand that may turn out to be a function or a method.
#[derive(Clone, Copy)]
struct Call<'t, 'a> {
    span: Span,
    dot: Value<'a>,
    arguments: &'t [Operand<'a>],
    piped: Option<Value<'a>>,
}

impl<'a> Call<'_, 'a> {
    /// Creates the inputs for an operand that receives no arguments.
    fn bare(span: Span, dot: Value<'a>) -> Self {
        Self { span, dot, arguments: &[], piped: None }
    }

    /// Returns the number of arguments, including the piped value.
    fn count(&self) -> usize {
        self.arguments.len() + usize::from(self.piped.is_some())
    }
}

impl<'a> Executor<'_, 'a> {
    /// Evaluates the commands of a pipeline, and stores the result in the variables that it declares or assigns.
    pub(super) fn pipeline(&mut self, dot: Value<'a>, pipeline: &Pipeline<'a>) -> Fallible<Value<'a>> {
        if let (Some(first), Some(last)) = (pipeline.commands.first(), pipeline.commands.last()) {
            self.at = Span { end: last.span.end, ..first.span };
        }

        let mut piped = None;
        for command in &pipeline.commands {
            let call = Call { span: command.span, dot, arguments: &command.arguments, piped };
            let value = self.operand(&command.head, &call)?;
            piped = Some(if value.is_nil() { Value::Missing } else { value });
        }

        let value = piped.unwrap_or(Value::Missing);
        for name in &pipeline.variables {
            if pipeline.assigns {
                *self.variable(name)? = value;
            } else {
                self.frame.variables.push((name, value));
            }
        }
        Ok(value)
    }

    /// Evaluates a term and the fields after it. Only the last of them receives the arguments of `call`.
    fn operand(&mut self, operand: &Operand<'a>, call: &Call<'_, 'a>) -> Fallible<Value<'a>> {
        self.at = operand.span;
        self.context.scan(operand.fields)?;
        let Some(fields) = operand.fields.get(1..) else { return self.term(operand, call) };

        let bare = Call::bare(operand.span, call.dot);
        let mut value = self.term(operand, &bare)?;
        let mut fields = fields.split(|byte| *byte == b'.').peekable();
        while let Some(name) = fields.next() {
            let call = if fields.peek().is_some() { bare } else { Call { span: operand.span, ..*call } };
            value = self.field(value, name, &call)?;
        }
        Ok(value)
    }

    fn term(&mut self, operand: &Operand<'a>, call: &Call<'_, 'a>) -> Fallible<Value<'a>> {
        match &operand.term {
            Term::Function(name, function) => self.call(name, function, None, call),
            _ if call.count() != 0 => {
                Err(format!("can't give argument to non-function {}", self.source(operand.span)).into())
            }
            Term::Dot => Ok(call.dot),
            Term::Nil => Err("nil is not a command".into()),
            Term::Bool(flag) => Ok(Value::Bool(*flag)),
            Term::Number(Number::Int(number)) => Ok(Value::from_int(*number)),
            Term::Number(Number::Float(number)) => Ok(Value::from_float(*number)),
            Term::Number(Number::Unsigned(number)) => Err(format!("{number} overflows int").into()),
            Term::Str(bytes) => Ok(Value::Str(bytes)),
            Term::Variable(name) => self.variable(name).copied(),
            Term::Pipeline(pipeline) => self.pipeline(call.dot, pipeline),
        }
    }

    /// Evaluates `.name` on `receiver`, as a map key, a field of a certificate or a method.
    fn field(&mut self, receiver: Value<'a>, name: &[u8], call: &Call<'_, 'a>) -> Fallible<Value<'a>> {
        let lenient = self.context.engine.missing_key == MissingKey::NoValue;
        let message = match receiver {
            Value::Missing if lenient => return Ok(Value::Missing),
            Value::Missing => format!("nil data; no entry for key {}", quote(name)),
            Value::Nil => format!("nil pointer evaluating interface {{}}.{}", utf8(name)),
            Value::Map(_) | Value::Certificate(_) if call.count() != 0 => {
                format!("{} is not a method but has arguments", utf8(name))
            }
            Value::Map(map) => match map.get(name) {
                Some(value) => return Ok(value),
                None if lenient => return Ok(Value::Missing),
                None => format!("map has no entry for key {}", quote(name)),
            },
            Value::Certificate([certificate, _]) if name == b"Cert" => return Ok(*certificate),
            Value::Certificate([_, key]) if name == b"Key" => return Ok(*key),
            _ => match functions::method(receiver, name) {
                Some((name, method)) => return self.call(name, method, Some(receiver), call),
                None => format!("can't evaluate field {} in type {}", utf8(name), receiver.type_name()),
            },
        };
        Err(message.into())
    }

    /// Evaluates the arguments and calls a function or method. `and` and `or` stop at the deciding argument.
    fn call(
        &mut self,
        name: &str,
        function: &Function,
        receiver: Option<Value<'a>>,
        call: &Call<'_, 'a>,
    ) -> Fallible<Value<'a>> {
        check_count(name, function, call)?;

        let base = self.arguments.len();
        self.arguments.extend(receiver);
        for (index, operand) in call.arguments.iter().enumerate() {
            let value = self.argument(call.dot, operand, function.parameter(index))?;
            if function.stops_at.is_some_and(|truth| truth == value.is_true()) {
                self.arguments.truncate(base);
                return Ok(value);
            }
            self.arguments.push(value);
        }
        if let Some(piped) = call.piped {
            self.arguments.push(function.parameter(call.arguments.len()).accept(piped)?);
        }

        let result = match &self.context.engine.draws {
            Some(draws) => draws.invoke(self.context, name, function, &self.arguments[base..]),
            None => function.invoke(self.context, &self.arguments[base..]),
        };
        self.arguments.truncate(base);
        result.map_err(|fault| {
            self.at = call.span;
            Fault::Invalid(format!("error calling {name}: {fault}"))
        })
    }

    /// Evaluates an argument for a parameter of type `wanted`, to which a numeric constant is converted.
    fn argument(&mut self, dot: Value<'a>, operand: &Operand<'a>, wanted: Type) -> Fallible<Value<'a>> {
        self.at = operand.span;
        let expected = match (&operand.term, wanted) {
            (Term::Nil, _) => {
                return wanted
                    .accept(Value::Missing)
                    .map_err(|_| format!("cannot assign nil to {}", wanted.name()).into());
            }
            (Term::Dot | Term::Variable(_) | Term::Function(..) | Term::Pipeline(_), _)
            | (_, Type::Any)
            | (Term::Str(_), Type::Str)
            | (Term::Bool(_), Type::Bool) => {
                return wanted.accept(self.operand(operand, &Call::bare(operand.span, dot))?);
            }
            (Term::Number(number), _) if let Some(value) = convert(*number, wanted) => return Ok(value),
            (_, Type::Str | Type::Bool) => wanted.name(),
            (_, Type::Int | Type::Duration) => "integer",
            (_, Type::Uint32) => "unsigned integer",
            (_, Type::Float) => "float",
            _ => {
                return Err(format!(
                    "can't handle {} for arg of type {}",
                    self.source(operand.span),
                    wanted.name()
                )
                .into());
            }
        };
        Err(format!("expected {expected}; found {}", self.source(operand.span)).into())
    }
}

fn check_count(name: &str, function: &Function, call: &Call<'_, '_>) -> Fallible {
    let fixed = function.parameters.len();
    let (bound, got) = match function.rest {
        Some(_) if call.count() < fixed => ("at least ", call.arguments.len()),
        None if call.count() != fixed => ("", call.count()),
        _ => return Ok(()),
    };
    Err(Fault::ArgumentCount(format!("wrong number of args for {name}: want {bound}{fixed} got {got}")))
}

/// Converts a constant to the type of a numeric parameter, if that type can represent it.
fn convert<'a>(number: Number, wanted: Type) -> Option<Value<'a>> {
    let (whole, float) = match number {
        Number::Int(number) => (Some(number), number as f64),
        Number::Float(number) => (Some(number as i64).filter(|whole| *whole as f64 == number), number),
        Number::Unsigned(number) => (None, number as f64),
    };
    match wanted {
        Type::Int | Type::Duration => whole.map(Value::from_int),
        Type::Uint32 => whole.filter(|whole| 0 <= *whole).map(Value::from_int),
        Type::Float => Some(Value::from_float(float)),
        _ => None,
    }
}
