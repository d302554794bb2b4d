//! A recursive-descent parser for paths.

use serde_json::json;

use super::{DEPTH_LIMIT, Error, Expression, LENGTH_LIMIT, Step};

pub(super) fn parse(path: &str) -> Result<Expression, Error> {
    if path.len() > LENGTH_LIMIT {
        return Err(Error::Limit);
    }
    let mut parser = Parser { rest: path, depth: 0 };
    match parser.expression() {
        Some(expression) if parser.rest.trim().is_empty() => Ok(expression),
        _ if parser.depth > DEPTH_LIMIT => Err(Error::Limit),
        _ => Err(Error::Syntax(path.len() - parser.rest.len())),
    }
}

/// The state of parsing a path. A method that returns `None` leaves it at the position of the error.
#[derive(Clone)]
struct Parser<'a> {
    rest: &'a str,
    depth: usize,
}

impl<'a> Parser<'a> {
    fn expression(&mut self) -> Option<Expression> {
        self.depth += 1;
        if self.depth > DEPTH_LIMIT {
            return None;
        }
        let mut expression = self.operand()?;
        let equal = self.eat("==");
        if equal || self.eat("!=") {
            expression = Expression::Compare { operands: Box::new([expression, self.operand()?]), equal };
        }
        self.depth -= 1;
        Some(expression)
    }

    fn operand(&mut self) -> Option<Expression> {
        if self.eat("(") {
            return self.expression().filter(|_| self.eat(")"));
        }
        if self.eat("$") {
            return self.steps(Vec::new()).map(Expression::Root);
        }
        if self.eat("@") {
            return self.steps(Vec::new()).map(Expression::Current);
        }
        match self.rest.chars().next()? {
            quote @ ('"' | '\'' | '`') => Some(string(&self.quoted(quote)?)),
            '-' | '0'..='9' => Some(Expression::Literal(self.number().parse::<f64>().ok()?.to_string())),
            _ => match self.name()? {
                word @ ("true" | "false" | "null") => Some(Expression::Literal(word.to_owned())),
                name => self.steps(vec![Step::Child(string(name))]).map(Expression::Root),
            },
        }
    }

    fn steps(&mut self, mut steps: Vec<Step>) -> Option<Vec<Step>> {
        loop {
            let descend = self.eat("..");
            if descend {
                steps.push(Step::Descendants);
            }
            if self.eat("[") {
                steps.push(self.bracket().filter(|_| self.eat("]"))?);
            } else if descend || self.eat(".") {
                steps.push(if self.eat("*") { Step::Wildcard } else { Step::Child(string(self.name()?)) });
            } else {
                return Some(steps);
            }
        }
    }

    fn bracket(&mut self) -> Option<Step> {
        if self.eat("*") {
            return Some(Step::Wildcard);
        }
        if self.eat("?") {
            return self.expression().map(Step::Filter);
        }
        let mut ahead = self.clone();
        if let Some(start) = ahead.bound(0).filter(|_| ahead.eat(":")) {
            *self = ahead;
            let end = self.bound(i32::MAX)?;
            return Some(Step::Slice([start, end, if self.eat(":") { self.bound(1)? } else { 1 }]));
        }
        let mut keys = vec![self.expression()?];
        while self.eat(",") {
            keys.push(self.expression()?);
        }
        if keys.len() == 1 { keys.pop().map(Step::Child) } else { Some(Step::Union(keys)) }
    }

    fn bound(&mut self, default: i32) -> Option<i32> {
        match self.number() {
            "" => Some(default),
            digits => digits.parse().ok(),
        }
    }

    fn quoted(&mut self, quote: char) -> Option<String> {
        if quote == '"' {
            let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<String>();
            let text = strings.next()?.ok()?;
            self.rest = &self.rest[strings.byte_offset()..];
            return Some(text);
        }
        let (text, rest) = self.rest[1..].split_once(quote)?;
        self.rest = rest;
        Some(text.to_owned())
    }

    fn number(&mut self) -> &'a str {
        self.take_while(|next| matches!(next, '0'..='9' | '-' | '+' | '.' | 'e' | 'E'))
    }

    fn name(&mut self) -> Option<&'a str> {
        Some(self.take_while(|next| next.is_alphanumeric() || next == '_')).filter(|name| !name.is_empty())
    }

    fn take_while(&mut self, accept: fn(char) -> bool) -> &'a str {
        let start = self.rest.trim_start();
        self.rest = start.trim_start_matches(accept);
        &start[..start.len() - self.rest.len()]
    }

    fn eat(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(token).inspect(|rest| self.rest = rest).is_some()
    }
}

fn string(text: &str) -> Expression {
    Expression::Literal(json!(text).to_string())
}
