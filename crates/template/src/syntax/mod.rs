//! The syntax tree. It borrows from the source.

mod lexer;
mod literal;
mod parser;
mod pipeline;

use std::collections::BTreeMap;

pub(crate) use literal::Number;
pub(crate) use parser::parse;

use self::lexer::{Kind, Lexer};
use crate::context::Context;
use crate::error::Error;
use crate::functions::{self, Function};

/// Whether an action names a function that `wanted` accepts. It takes linear time and builds no tree.
pub(crate) fn calls<'a>(context: &'a Context<'a>, wanted: impl Fn(&str) -> bool) -> Result<bool, Error> {
    let mut lexer = Lexer::new(context);
    while lexer.text().1.is_some() {
        if lexer.comment()? {
            continue;
        }
        loop {
            let token = lexer.token()?;
            match token.kind {
                Kind::Close => break,
                Kind::Word if functions::find(token.text).is_some_and(|(name, _)| wanted(name)) => {
                    return Ok(true);
                }
                _ => {}
            }
        }
    }
    Ok(false)
}

pub(crate) struct Tree<'a> {
    pub(crate) root: Vec<Node<'a>>,
    pub(crate) defined: BTreeMap<&'a [u8], Vec<Node<'a>>>,
}

pub(crate) enum Node<'a> {
    Text(&'a [u8]),
    Action(Pipeline<'a>),
    Block(Block<'a>),
    Template { span: Span, name: &'a [u8], argument: Option<Box<Pipeline<'a>>> },
    Break,
    Continue,
}

pub(crate) struct Block<'a> {
    pub(crate) keyword: Keyword,
    /// The conditions and their bodies. `else if` and `else with` add branches, so that long chains do not nest.
    pub(crate) branches: Vec<(Pipeline<'a>, Vec<Node<'a>>)>,
    pub(crate) otherwise: Vec<Node<'a>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Keyword {
    If,
    With,
    Range,
}

pub(crate) struct Pipeline<'a> {
    pub(crate) variables: Vec<&'a [u8]>,
    /// Whether the variables are assigned with `=` rather than declared with `:=`.
    pub(crate) assigns: bool,
    pub(crate) commands: Vec<Command<'a>>,
}

pub(crate) struct Command<'a> {
    pub(crate) span: Span,
    pub(crate) head: Operand<'a>,
    pub(crate) arguments: Vec<Operand<'a>>,
}

pub(crate) struct Operand<'a> {
    pub(crate) span: Span,
    pub(crate) term: Term<'a>,
    /// The fields after the term, as in `.a.b`; may be empty.
    pub(crate) fields: &'a [u8],
}

pub(crate) enum Term<'a> {
    Dot,
    Nil,
    Bool(bool),
    Number(Number),
    Str(&'a [u8]),
    Variable(&'a [u8]),
    Function(&'static str, &'static Function),
    Pipeline(Box<Pipeline<'a>>),
}

/// The source that an error quotes, and the offset that it reports.
#[derive(Clone, Copy, Default)]
pub(crate) struct Span {
    pub(crate) start: u32,
    pub(crate) end: u32,
    pub(crate) reported: u32,
}

impl Span {
    /// Narrows the offsets, which fit into 32 bits because the size of the source is limited.
    fn new(start: usize, end: usize, reported: usize) -> Self {
        Self { start: start as u32, end: end as u32, reported: reported as u32 }
    }
}
