//! Parses text, blocks and definitions.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::mem;

use super::lexer::{Kind, Lexer, Token};
use super::{Block, Keyword, Node, Span, Tree, literal};
use crate::context::Context;
use crate::error::Error;
use crate::limits;
use crate::text::{quote, runes, utf8};

/// Estimated bytes of syntax tree for one token.
const TOKEN: usize = 256;

pub(crate) fn parse<'a>(context: &'a Context<'a>) -> Result<Tree<'a>, Error> {
    let mut parser = Parser {
        lexer: Lexer::new(context),
        token: Token { kind: Kind::Close, text: b"", start: 0, after_space: false },
        consumed: 0,
        variables: Vec::new(),
        defined: BTreeMap::new(),
        depth: 0,
        in_range: false,
    };

    if limits::SOURCE < context.source.len() {
        return Err(parser.error(format!("template is larger than {} MiB", limits::SOURCE >> 20)));
    }
    context.scan(context.source).map_err(|fault| parser.error(fault.to_string()))?;
    let mut root = match parser.nodes()? {
        (root, Stop::Source) => root,
        (_, Stop::End) => return Err(parser.error("unexpected {{end}}")),
        (_, Stop::Else) => return Err(parser.error("unexpected {{else}}")),
    };

    // The source may define a template with its own name.
    let name = context.name.as_bytes();
    if parser.defined.contains_key(name) {
        parser.define(name, root)?;
        root = parser.defined.remove(name).unwrap_or_default();
    }
    Ok(Tree { root, defined: parser.defined })
}

pub(super) struct Parser<'a> {
    pub(super) lexer: Lexer<'a>,
    /// The current token. An action ends with its right delimiter as the current token.
    pub(super) token: Token<'a>,
    /// The end of the previous token.
    pub(super) consumed: usize,
    pub(super) variables: Vec<&'a [u8]>,
    pub(super) depth: usize,
    defined: BTreeMap<&'a [u8], Vec<Node<'a>>>,
    in_range: bool,
}

/// The reason that a list of nodes ended.
#[derive(PartialEq, Eq)]
enum Stop {
    Source,
    End,
    Else,
}

impl<'a> Parser<'a> {
    pub(super) fn advance(&mut self) -> Result<(), Error> {
        self.consumed = self.token.end();
        self.token = self.lexer.token()?;
        self.lexer.context.allocate(TOKEN).map_err(|fault| self.error(fault.to_string()))
    }

    pub(super) fn error(&self, message: impl Into<String>) -> Error {
        self.lexer.error(self.token.start, message)
    }

    /// The error for the current token. `within` names the construct that is being parsed, such as `if`.
    pub(super) fn unexpected(&self, within: &str) -> Error {
        let text = self.token.text;
        let shown = if is_keyword(text) || matches!(text, b"." | b"nil") {
            format!("<{}>", utf8(text))
        } else if 10 < text.len() {
            quote(&text[..runes(text).take(10).map(|(_, raw)| raw.len()).sum()]) + "..."
        } else {
            quote(text)
        };
        self.error(format!("unexpected {shown} in {within}"))
    }

    pub(super) fn descend(&mut self) -> Result<(), Error> {
        self.depth += 1;
        if limits::NESTING < self.depth {
            return Err(self.error(format!("nested deeper than {} levels", limits::NESTING)));
        }
        Ok(())
    }

    /// The value of the current token, which is a string.
    pub(super) fn string(&self) -> Result<&'a [u8], Error> {
        match literal::string(self.token.text).map_err(|message| self.error(message))? {
            Cow::Borrowed(bytes) => Ok(bytes),
            Cow::Owned(bytes) => {
                self.lexer.context.keep(bytes).map_err(|fault| self.error(fault.to_string()))
            }
        }
    }

    fn expect_close(&self, within: &str) -> Result<(), Error> {
        if self.token.kind == Kind::Close { Ok(()) } else { Err(self.unexpected(within)) }
    }

    /// Parses nodes up to an `end`, an `else` or the end of the source.
    fn nodes(&mut self) -> Result<(Vec<Node<'a>>, Stop), Error> {
        let mut nodes = Vec::with_capacity(if self.depth == 0 { 16 } else { 0 });
        loop {
            let (text, open) = self.lexer.text();
            if !text.is_empty() {
                nodes.push(Node::Text(text));
            }
            let Some(open) = open else { return Ok((nodes, Stop::Source)) };
            if self.lexer.comment()? {
                continue;
            }

            self.advance()?;
            if self.token.is("end") {
                self.advance()?;
                return self.expect_close("end").map(|()| (nodes, Stop::End));
            } else if self.token.is("else") {
                return self.advance().map(|()| (nodes, Stop::Else));
            } else if self.token.is("define") && self.depth == 0 {
                let (name, _) = self.name("define clause")?;
                self.definition(name, "define clause")?;
            } else {
                nodes.push(self.action(open)?);
            }
        }
    }

    fn action(&mut self, open: usize) -> Result<Node<'a>, Error> {
        match self.token.text {
            b"if" => self.block(Keyword::If, "if"),
            b"with" => self.block(Keyword::With, "with"),
            b"range" => self.block(Keyword::Range, "range"),
            b"break" => self.jump(Node::Break, "{{break}}"),
            b"continue" => self.jump(Node::Continue, "{{continue}}"),
            b"template" => self.call(open, "template clause"),
            b"block" => self.call(open, "block clause"),
            _ => self.pipeline("command").map(Node::Action),
        }
    }

    fn body(&mut self) -> Result<(Vec<Node<'a>>, Stop), Error> {
        self.descend()?;
        let (nodes, stop) = self.nodes()?;
        self.depth -= 1;
        if stop == Stop::Source {
            return Err(self.lexer.error(self.lexer.offset, "unexpected EOF"));
        }
        Ok((nodes, stop))
    }

    /// Parses an `if`, `with` or `range` with all its branches. `word` is the keyword as it is spelled.
    fn block(&mut self, keyword: Keyword, word: &str) -> Result<Node<'a>, Error> {
        let scope = self.variables.len();
        let in_range = self.in_range;
        let mut block = Block { keyword, branches: Vec::new(), otherwise: Vec::new() };
        let mut stop = loop {
            self.advance()?;
            let pipeline = self.pipeline(word)?;
            self.in_range |= keyword == Keyword::Range;
            let (body, stop) = self.body()?;
            self.in_range = in_range;
            block.branches.push((pipeline, body));
            if keyword == Keyword::Range || !self.token.is(word) {
                break stop;
            }
        };

        if stop == Stop::Else {
            self.expect_close(if self.token.is("if") || self.token.is("with") { "input" } else { "else" })?;
            (block.otherwise, stop) = self.body()?;
        }
        if stop == Stop::Else {
            return Err(self.error("expected end; found {{else}}"));
        }
        self.variables.truncate(scope);
        Ok(Node::Block(block))
    }

    /// Parses `break` or `continue`, which are valid only inside a `range`.
    fn jump(&mut self, node: Node<'a>, shown: &str) -> Result<Node<'a>, Error> {
        self.advance()?;
        self.expect_close(shown)?;
        if self.in_range { Ok(node) } else { Err(self.error(format!("{shown} outside {{{{range}}}}"))) }
    }

    /// Parses a `template` action, or a `block` action, which also defines the template that it calls.
    fn call(&mut self, open: usize, clause: &str) -> Result<Node<'a>, Error> {
        let defines = self.token.is("block");
        let (name, offset) = self.name(clause)?;
        let has_argument = defines || self.token.kind != Kind::Close;
        let argument = has_argument.then(|| self.pipeline(clause).map(Box::new)).transpose()?;
        let span = Span::new(open, self.token.end(), offset);
        if defines {
            self.definition(name, clause)?;
        }
        Ok(Node::Template { span, name, argument })
    }

    fn name(&mut self, clause: &str) -> Result<(&'a [u8], usize), Error> {
        self.advance()?;
        if self.token.kind != Kind::Str {
            return Err(self.unexpected(clause));
        }
        let name = (self.string()?, self.token.start);
        self.advance()?;
        Ok(name)
    }

    /// Parses the body of a named template, which sees neither the enclosing variables nor an enclosing `range`.
    fn definition(&mut self, name: &'a [u8], clause: &str) -> Result<(), Error> {
        self.expect_close(clause)?;
        let outer = (mem::take(&mut self.variables), mem::take(&mut self.in_range));
        let (body, stop) = self.body()?;
        (self.variables, self.in_range) = outer;
        if stop == Stop::Else {
            return Err(self.error(format!("unexpected {{{{else}}}} in {clause}")));
        }
        self.define(name, body)
    }

    /// Registers a template. As in Go, a name may be defined twice only if one of the bodies is blank.
    fn define(&mut self, name: &'a [u8], body: Vec<Node<'a>>) -> Result<(), Error> {
        let blank = |nodes: &[Node<'_>]| {
            nodes.iter().all(|node| matches!(node, Node::Text(text) if text.trim_ascii().is_empty()))
        };
        if self.defined.get(name).is_none_or(|earlier| blank(earlier)) {
            self.defined.insert(name, body);
        } else if !blank(&body) {
            return Err(self.error(format!("template: multiple definition of template {}", quote(name))));
        }
        Ok(())
    }
}

pub(super) fn is_keyword(word: &[u8]) -> bool {
    matches!(
        word,
        b"block"
            | b"break"
            | b"continue"
            | b"define"
            | b"else"
            | b"end"
            | b"if"
            | b"range"
            | b"template"
            | b"with"
    )
}
