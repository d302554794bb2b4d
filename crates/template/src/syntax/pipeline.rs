//! Parses pipelines, commands and operands.

use super::lexer::Kind;
use super::parser::{Parser, is_keyword};
use super::{Command, Operand, Pipeline, Span, Term, literal};
use crate::error::Error;
use crate::functions;
use crate::text::quote;

impl<'a> Parser<'a> {
    /// Parses a pipeline up to a right delimiter or parenthesis. The lexer has checked that parentheses balance.
    pub(super) fn pipeline(&mut self, within: &str) -> Result<Pipeline<'a>, Error> {
        let mut pipeline = Pipeline { variables: Vec::new(), assigns: false, commands: Vec::new() };
        self.declarations(&mut pipeline, within)?;
        while !self.at_end() {
            let command = self.command(within)?;
            if !pipeline.commands.is_empty()
                && command.head.fields.is_empty()
                && is_constant(&command.head.term)
            {
                let stage = pipeline.commands.len() + 1;
                return Err(self.error(format!("non executable command in pipeline stage {stage}")));
            }
            pipeline.commands.push(command);
        }
        if pipeline.commands.is_empty() {
            return Err(self.error(format!("missing value for {within}")));
        }
        Ok(pipeline)
    }

    fn at_end(&self) -> bool {
        self.token.kind == Kind::Close || self.token.is(")")
    }

    /// Parses the `$x :=`, `$x =` or `$key, $value :=` at the start of a pipeline, if there is one.
    fn declarations(&mut self, pipeline: &mut Pipeline<'a>, within: &str) -> Result<(), Error> {
        while self.token.kind == Kind::Variable {
            let mut ahead = self.lexer;
            let Some(operator) =
                ahead.token().ok().filter(|next| next.is(":=") || next.is("=") || next.is(","))
            else {
                break;
            };

            pipeline.variables.push(self.token.text);
            pipeline.assigns = operator.is("=");
            self.variables.push(self.token.text);
            self.lexer = ahead;
            self.advance()?;
            if !operator.is(",") {
                break;
            }
            if within != "range" || pipeline.variables.len() == 2 {
                return Err(self.error(format!("too many declarations in {within}")));
            }
            if self.token.kind != Kind::Variable && !self.at_end() {
                return Err(self.error("range can only initialize variables"));
            }
        }
        Ok(())
    }

    fn command(&mut self, within: &str) -> Result<Command<'a>, Error> {
        let start = self.token.start;
        let head = self.operand(within)?;
        let mut arguments = Vec::new();
        while !self.at_end() && !self.token.is("|") {
            if !self.token.after_space {
                return Err(self.unexpected("operand"));
            }
            arguments.push(self.operand("operand")?);
        }
        let span = Span::new(start, self.consumed, start);
        if self.token.is("|") {
            self.advance()?;
        }
        Ok(Command { span, head, arguments })
    }

    fn operand(&mut self, within: &str) -> Result<Operand<'a>, Error> {
        let first = self.token;
        let is_field = first.kind == Kind::Field && !first.is(".");
        let term = self.term(within)?;
        self.advance()?;
        let term_end = self.consumed;
        while self.token.kind == Kind::Field && !self.token.after_space && !self.token.is(".") {
            if is_constant(&term) && !is_field {
                return Err(self.error(format!("unexpected . after term {}", quote(first.text))));
            }
            self.advance()?;
        }

        // Go reports a chain at its second element.
        let reported = if term_end < self.consumed { term_end } else { first.start };
        let fields = &self.lexer.context.source[if is_field { first.start } else { term_end }..self.consumed];
        Ok(Operand { span: Span::new(first.start, self.consumed, reported), term, fields })
    }

    fn term(&mut self, within: &str) -> Result<Term<'a>, Error> {
        let text = self.token.text;
        let term = match (self.token.kind, text) {
            (Kind::Field, _) => Ok(Term::Dot),
            (Kind::Str, _) => Ok(Term::Str(self.string()?)),
            (Kind::Number, _) => literal::number(text).map(Term::Number),
            (Kind::Char, _) => literal::character(text).map(Term::Number),
            (Kind::Variable, _) => self.variable(text),
            (Kind::Word, b"nil") => Ok(Term::Nil),
            (Kind::Word, b"true" | b"false") => Ok(Term::Bool(text == b"true")),
            (Kind::Word, _) if !is_keyword(text) => match functions::find(text) {
                Some((name, function)) => Ok(Term::Function(name, function)),
                None => Err(format!("function {} not defined", quote(text))),
            },
            (Kind::Punctuation, b"(") => {
                self.descend()?;
                self.advance()?;
                let pipeline = self.pipeline("parenthesized pipeline")?;
                self.depth -= 1;
                Ok(Term::Pipeline(Box::new(pipeline)))
            }
            _ => return Err(self.unexpected(within)),
        };
        term.map_err(|message| self.error(message))
    }

    fn variable(&self, name: &'a [u8]) -> Result<Term<'a>, String> {
        self.lexer.context.spend(self.variables.len() / 16).map_err(|fault| fault.to_string())?;
        if name == b"$" || self.variables.contains(&name) {
            return Ok(Term::Variable(name));
        }
        Err(format!("undefined variable {}", quote(name)))
    }
}

fn is_constant(term: &Term<'_>) -> bool {
    matches!(term, Term::Dot | Term::Nil | Term::Bool(_) | Term::Number(_) | Term::Str(_))
}
