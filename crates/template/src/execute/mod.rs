//! Executes a syntax tree: output, blocks and variables.

mod evaluate;

use std::mem;

use coffer_types::SecretBytes;

use crate::context::Context;
use crate::engine::Data;
use crate::engine::MissingKey;
use crate::error::{Error, Fallible, Fault, Phase};
use crate::meter::Limit;
use crate::syntax::{Block, Keyword, Node, Pipeline, Span, Tree};
use crate::text::{quote, runes, utf8};
use crate::value::{Map, MapType, Value};
use crate::{format, limits};

/// The error for printing what Go prints as `<no value>`.
pub(crate) const NO_VALUE: &str = "there is no value to print; give it one with default";

/// The most characters of source that an error quotes.
const MAX_QUOTED_CHARS: usize = 200;

pub(crate) fn run<'a>(
    context: &'a Context<'a>,
    tree: &Tree<'a>,
    data: Data<'a>,
) -> Result<SecretBytes, Error> {
    let mut executor = Executor {
        context,
        tree,
        out: Vec::with_capacity(context.source.len() + 64),
        frame: Frame { name: context.name.as_bytes(), root: Value::Missing, variables: Vec::new() },
        arguments: Vec::new(),
        at: Span::default(),
        depth: 0,
    };
    let result = root(context, data).and_then(|dot| {
        executor.frame.root = dot;
        executor.nodes(dot, &tree.root)?;
        Ok(context.meter.copy(executor.out.len())?)
    });

    let out = SecretBytes::new(mem::take(&mut executor.out));
    result.map(|()| out).map_err(|fault| {
        let name = quote(executor.frame.name);
        let node = executor.source(executor.at);
        let message = format!("executing {name} at <{node}>: {fault}");
        let phase = if matches!(fault, Fault::ArgumentCount(_)) { Phase::Arguments } else { Phase::Execute };
        Error::new(context, phase, executor.at.reported as usize, message)
    })
}

fn root<'a>(context: &'a Context<'a>, data: Data<'a>) -> Fallible<Value<'a>> {
    match data {
        Data::Flat(data) => Ok(Value::Map(Map::Data(data))),
        Data::Nested(maps) => {
            let entries = maps.iter().map(|(key, data)| (key.as_bytes(), Value::Map(Map::Data(data))));
            context.map(MapType::Maps, entries.collect())
        }
    }
}

struct Executor<'t, 'a> {
    context: &'a Context<'a>,
    tree: &'t Tree<'a>,
    out: Vec<u8>,
    frame: Frame<'a>,
    /// One stack for the arguments of all calls in progress.
    arguments: Vec<Value<'a>>,
    /// The node that an error is attributed to.
    at: Span,
    depth: usize,
}

/// The state of one template call.
struct Frame<'a> {
    name: &'a [u8],
    /// The value of `$`.
    root: Value<'a>,
    variables: Vec<(&'a [u8], Value<'a>)>,
}

#[derive(PartialEq, Eq)]
enum Flow {
    Next,
    Break,
    Continue,
}

impl<'a> Executor<'_, 'a> {
    fn source(&self, span: Span) -> String {
        runes(&self.context.source[span.start as usize..span.end as usize])
            .take(MAX_QUOTED_CHARS)
            .map(|(rune, _)| rune)
            .collect()
    }

    fn nodes(&mut self, dot: Value<'a>, nodes: &[Node<'a>]) -> Fallible<Flow> {
        if limits::DEPTH < self.depth {
            return Err(Fault::Recursion);
        }
        self.context.spend(1 + nodes.len())?;
        self.depth += 1;
        let mut flow = Flow::Next;
        for node in nodes {
            match node {
                Node::Text(text) => self.out.extend_from_slice(text),
                Node::Action(pipeline) => self.action(dot, pipeline)?,
                Node::Block(block) => {
                    let scope = self.frame.variables.len();
                    flow = self.block(dot, block)?;
                    self.frame.variables.truncate(scope);
                }
                Node::Template { span, name, argument } => {
                    self.at = *span;
                    self.template(dot, name, argument.as_deref())?;
                }
                Node::Break => flow = Flow::Break,
                Node::Continue => flow = Flow::Continue,
            }

            if limits::OUTPUT < self.out.len() {
                // Output of this size also exceeds the limit of any target that it could be written to.
                self.context.meter.exceed(Limit::Target);
                return Err(Fault::Output);
            }
            self.context.fits(self.out.len())?;
            if flow != Flow::Next {
                break;
            }
        }
        self.depth -= 1;
        Ok(flow)
    }

    fn action(&mut self, dot: Value<'a>, pipeline: &Pipeline<'a>) -> Fallible {
        match self.pipeline(dot, pipeline)? {
            _ if !pipeline.variables.is_empty() => Ok(()),
            Value::Missing if self.context.engine.missing_key == MissingKey::Error => Err(NO_VALUE.into()),
            Value::Missing => self.context.append(&mut self.out, b"<no value>"),
            value => format::write(self.context, &mut self.out, value),
        }
    }

    /// Runs the first branch of an `if`, `with` or `range` that applies, or else the `else` branch.
    fn block(&mut self, dot: Value<'a>, block: &Block<'a>) -> Fallible<Flow> {
        for (pipeline, body) in &block.branches {
            let value = self.pipeline(dot, pipeline)?;
            match block.keyword {
                Keyword::If if value.is_true() => return self.nodes(dot, body),
                Keyword::With if value.is_true() => return self.nodes(value, body),
                Keyword::Range if self.range(value, pipeline, body)? => return Ok(Flow::Next),
                _ => {}
            }
        }
        match self.nodes(dot, &block.otherwise)? {
            // In Go, a range also catches a break in its else branch.
            Flow::Break if block.keyword == Keyword::Range => Ok(Flow::Next),
            flow => Ok(flow),
        }
    }

    /// Runs `body` for each element of `over`, and returns whether there was any.
    fn range(&mut self, over: Value<'a>, pipeline: &Pipeline<'a>, body: &[Node<'a>]) -> Fallible<bool> {
        let elements: &mut dyn Iterator<Item = (Value<'a>, Value<'a>)> = match over {
            Value::Missing => return Ok(false),
            Value::Int(..) if pipeline.variables.len() == 2 => {
                return Err("can't use an integer to iterate over more than one variable".into());
            }
            Value::Int(count, of) => {
                &mut (0..count).map(move |number| (Value::Missing, Value::Int(number, of)))
            }
            Value::List(list) => &mut (0..).map(Value::from_int).zip(list.items.iter().copied()),
            Value::Map(map) => {
                &mut map.entries(self.context)?.into_iter().map(|(key, value)| (Value::Str(key), value))
            }
            _ => return Err(format!("range can't iterate over a value of type {}", over.type_name()).into()),
        };

        let scope = self.frame.variables.len();
        let mut has_elements = false;
        for (key, element) in elements {
            has_elements = true;
            if let [name, _] = pipeline.variables[..] {
                *self.variable(name)? = key;
            }
            if let Some(name) = pipeline.variables.last() {
                *self.variable(name)? = element;
            }
            let flow = self.nodes(element, body)?;
            self.frame.variables.truncate(scope);
            if flow == Flow::Break {
                break;
            }
        }
        Ok(has_elements)
    }

    fn template(&mut self, dot: Value<'a>, name: &'a [u8], argument: Option<&Pipeline<'a>>) -> Fallible {
        // The caller's variables stay in memory during the call, so each of them costs a step.
        self.context.spend(name.len() / 16 + self.frame.variables.len())?;

        let body = match self.tree.defined.get(name) {
            Some(body) => body,
            None if name == self.context.name.as_bytes() => &self.tree.root,
            None => return Err(format!("template {} not defined", quote(name)).into()),
        };

        let root = argument.map_or(Ok(Value::Missing), |pipeline| self.pipeline(dot, pipeline))?;
        let caller = mem::replace(&mut self.frame, Frame { name, root, variables: Vec::new() });
        self.nodes(root, body)?;
        self.frame = caller;
        Ok(())
    }

    /// Finds the innermost variable called `name`, and charges steps for the search.
    fn variable(&mut self, name: &[u8]) -> Fallible<&mut Value<'a>> {
        self.context.spend(self.frame.variables.len() * (16 + name.len()) / 256)?;
        match self.frame.variables.iter_mut().rfind(|(own, _)| *own == name) {
            Some((_, value)) => Ok(value),
            None if name == b"$" => Ok(&mut self.frame.root),
            None => Err(format!("undefined variable: {}", utf8(name)).into()),
        }
    }
}
