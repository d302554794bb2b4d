//! Reports syntax errors, and recovers from them so that parsing can continue.
//!
//! The strategy is that of the ANTLR runtime, which upstream uses. The parser first tries to skip one
//! unexpected token or to assume one missing token. Otherwise it skips tokens until one can follow an
//! enclosing rule. It reports no further errors until a token matches again.

use super::issues::{Issue, Source};
use super::lexer::lex;
use super::token::{Lexeme, Set, Token};

/// Signals that parsing the current grammar rule has failed. The syntax error has been reported or suppressed, and the
/// parser recovers where the rule ends.
pub(crate) struct Failed;

/// The result of parsing a part of a rule.
pub(crate) type Parsed<T> = Result<T, Failed>;

/// The maximum number of times that the parser tries to continue after a syntax error in one expression.
const MAX_RECOVERIES: usize = 30;
/// The maximum number of tokens that the parser skips to continue after a syntax error.
const MAX_SKIPPED_TOKENS: usize = 256;
/// The maximum number of syntax errors that are reported.
const MAX_REPORTED_ERRORS: usize = 100;
/// How deeply any one grammar rule may be nested in itself.
const MAX_RULE_DEPTH: i32 = 250;

/// The rules of the grammar whose nesting is counted.
#[derive(Clone, Copy)]
pub(crate) enum Rule {
    Start,
    Expr,
    Or,
    And,
    Relation,
    Calc,
    Unary,
    Member,
    Primary,
    ExprList,
    ListInit,
    FieldInit,
    OptField,
    MapInit,
    EscapeIdent,
    OptExpr,
    Literal,
}

/// The parser's position in the tokens, and the state with which it continues after a syntax error.
pub(crate) struct Stream<'s> {
    pub(crate) source: &'s Source<'s>,
    pub(crate) lexemes: Vec<Lexeme>,
    pub(crate) position: usize,
    /// The tokens that may follow each of the rules being parsed, with the innermost last.
    follows: Vec<Set>,
    /// The current nesting of each [`Rule`].
    depths: [i32; 17],
    /// Whether an error has been reported and no token has matched since.
    recovering: bool,
    /// The position and the parser states of the latest recoveries, which reveal a lack of progress.
    last_position: Option<usize>,
    last_states: Vec<u16>,
    recoveries: usize,
    pub(crate) issues: Vec<Issue>,
    /// The byte ranges that the lexer skipped as invalid.
    skipped: Vec<(usize, usize)>,
    reported: usize,
    /// Whether a limit has ended parsing. The errors reported so far are kept.
    pub(crate) stopped: bool,
}

impl<'s> Stream<'s> {
    pub(crate) fn new(source: &'s Source<'s>) -> Self {
        let (lexemes, skipped, issues) = lex(source);
        let reported = issues.len();
        Self {
            source,
            lexemes,
            position: 0,
            follows: Vec::with_capacity(32),
            depths: [0; 17],
            recovering: false,
            last_position: None,
            last_states: Vec::new(),
            recoveries: 0,
            issues,
            skipped,
            reported,
            stopped: false,
        }
    }

    pub(crate) fn current(&self) -> Lexeme {
        self.lexemes[self.position]
    }

    pub(crate) fn token(&self) -> Token {
        self.lexemes[self.position].token
    }

    /// Peeks at the token `ahead` positions after the current one.
    pub(crate) fn look(&self, ahead: usize) -> Token {
        self.lexemes.get(self.position + ahead).map_or(Token::End, |lexeme| lexeme.token)
    }

    pub(crate) fn text(&self, lexeme: Lexeme) -> &'s str {
        &self.source.text[lexeme.start..lexeme.end]
    }

    fn consume(&mut self) {
        if self.position + 1 < self.lexemes.len() {
            self.position += 1;
        }
    }

    /// Enters a rule, after which a token of `follow` is expected.
    pub(crate) fn enter(&mut self, rule: Rule, follow: Set) -> Parsed<()> {
        self.follows.push(follow);
        self.count(rule)
    }

    /// Increases the nesting of `rule`, and stops parsing if it exceeds the limit.
    pub(crate) fn count(&mut self, rule: Rule) -> Parsed<()> {
        let depth = &mut self.depths[rule as usize];
        *depth += 1;
        if *depth > MAX_RULE_DEPTH {
            self.stop(Some(format!("expression recursion limit exceeded: {MAX_RULE_DEPTH}")));
            return Err(Failed);
        }
        Ok(())
    }

    /// Decreases the nesting of `rule` by `levels`, but not below zero.
    pub(crate) fn uncount(&mut self, rule: Rule, levels: i32) {
        let depth = &mut self.depths[rule as usize];
        *depth = (*depth - levels).max(0);
    }

    /// Leaves the innermost rule.
    pub(crate) fn leave(&mut self, rule: Rule) {
        self.follows.pop();
        self.uncount(rule, 1);
    }

    /// Ends all parsing.
    pub(crate) fn stop(&mut self, message: Option<String>) {
        if !self.stopped {
            self.stopped = true;
            if let Some(message) = message {
                self.issues.push(self.source.issue(None, message));
            }
        }
    }

    fn notify(&mut self, lexeme: Lexeme, message: &str) {
        if self.reported == MAX_REPORTED_ERRORS {
            let message = format!("Syntax error: More than {MAX_REPORTED_ERRORS} syntax errors");
            self.issues.push(self.source.issue(Some(lexeme.offset), message));
            self.stop(None);
            return;
        }
        self.reported += 1;
        self.issues.push(self.source.issue(Some(lexeme.offset), format!("Syntax error: {message}")));
    }

    /// Returns the tokens that may come next. If `set` lets the rule end, those after enclosing rules count too.
    fn expected(&self, set: Set) -> Set {
        let mut all = set;
        let mut open = self.follows.iter().rev();
        while all.may_end() {
            all = all.without_end();
            match open.next() {
                Some(follow) => all = all.with(*follow),
                None => return all.with(Set::of(&[Token::End])),
            }
        }
        all
    }

    fn display(&self, lexeme: Lexeme) -> String {
        let text = if lexeme.token == Token::End { "<EOF>" } else { self.text(lexeme) };
        quoted(text)
    }

    /// Consumes `token`. On a mismatch, it skips one extra token, assumes that `token` is missing, or fails.
    ///
    /// `next` is the set of tokens that may follow `token` in the current rule.
    pub(crate) fn expect(&mut self, token: Token, next: Set) -> Parsed<Lexeme> {
        let lexeme = self.current();
        if lexeme.token == token {
            self.recovering = false;
            self.last_states.clear();
            self.last_position = None;
            self.consume();
            return Ok(lexeme);
        }

        self.count_recovery()?;
        let wanted = Set::of(&[token]);
        if let Some(lexeme) = self.skip_extraneous(wanted)? {
            self.consume();
            return Ok(lexeme);
        }

        if self.expected(next).has(lexeme.token) {
            if !self.recovering {
                self.recovering = true;
                let message = format!("missing {} at {}", wanted.names(), self.display(lexeme));
                self.notify(lexeme, &message);
            }
            return if self.stopped { Err(Failed) } else { Ok(Lexeme { end: lexeme.start, ..lexeme }) };
        }
        self.mismatch(wanted)
    }

    /// Checks before a choice that the current token is in `set`, skipping one extra token if that helps.
    pub(crate) fn sync(&mut self, set: Set) -> Parsed<()> {
        if self.recovering || set.may_end() || set.has(self.token()) {
            return Ok(());
        }
        if self.skip_extraneous(set)?.is_some() {
            return Ok(());
        }
        self.mismatch(set)
    }

    /// Checks after one repetition in the grammar that the current token is in `set`, and otherwise skips ahead to
    /// recover from the syntax error.
    pub(crate) fn sync_loop(&mut self, set: Set) -> Parsed<()> {
        if self.recovering || set.has(self.token()) {
            return Ok(());
        }

        let lexeme = self.current();
        self.recovering = true;
        let message = format!("extraneous input {} expecting {}", self.display(lexeme), set.names());
        self.notify(lexeme, &message);
        let wanted = self.recovery_set().with(set);
        self.skip_until(wanted)
    }

    /// Skips the current token if the next one is in `set`, and returns that next token.
    fn skip_extraneous(&mut self, set: Set) -> Parsed<Option<Lexeme>> {
        let wanted = self.expected(set);
        if self.token() == Token::End || !wanted.has(self.look(1)) {
            return Ok(None);
        }
        let lexeme = self.current();
        if !self.recovering {
            let message = format!("extraneous input {} expecting {}", self.display(lexeme), wanted.names());
            self.notify(lexeme, &message);
        }

        self.consume();
        self.recovering = false;
        self.last_states.clear();
        self.last_position = None;
        if self.stopped { Err(Failed) } else { Ok(Some(self.current())) }
    }

    fn mismatch<T>(&mut self, set: Set) -> Parsed<T> {
        if !self.recovering {
            self.recovering = true;
            let lexeme = self.current();
            let message =
                format!("mismatched input {} expecting {}", self.display(lexeme), self.expected(set).names());
            self.notify(lexeme, &message);
        }
        Err(Failed)
    }

    /// Fails because no alternative matches the tokens from index `start` to index `offending`.
    pub(crate) fn no_alternative<T>(&mut self, start: usize, offending: usize) -> Parsed<T> {
        if !self.recovering {
            self.recovering = true;
            let offending = self.lexemes[offending.min(self.lexemes.len() - 1)];
            let start = self.lexemes[start];
            let text = if start.token == Token::End {
                "<EOF>".to_owned()
            } else {
                self.text_without_skipped(start.start, offending.end)
            };

            let reserved = match offending.token {
                Token::True | Token::False | Token::Null if text.starts_with('.') => {
                    let word = self.text(offending);
                    (text.len() == word.len() + 1).then_some(word)
                }
                _ => None,
            };
            let message = match reserved {
                Some(word) => format!("mismatched input '{word}' expecting IDENTIFIER"),
                None => format!("no viable alternative at input {}", quoted(&text)),
            };
            self.notify(offending, &message);
        }
        Err(Failed)
    }

    /// Returns the source between two byte offsets, without the characters that the lexer skipped.
    fn text_without_skipped(&self, start: usize, end: usize) -> String {
        let mut text = String::new();
        let mut position = start;
        for (from, to) in &self.skipped {
            if (start..end).contains(from) {
                text.push_str(&self.source.text[position..*from]);
                position = *to;
            }
        }
        text + &self.source.text[position.min(end)..end]
    }

    fn count_recovery(&mut self) -> Parsed<()> {
        if self.recoveries == MAX_RECOVERIES {
            self.recoveries += 1;
            let lexeme = self.current();
            self.notify(lexeme, &format!("error recovery attempt limit exceeded: {MAX_RECOVERIES}"));
            self.stop(None);
        }
        if self.stopped {
            return Err(Failed);
        }
        self.recoveries += 1;
        Ok(())
    }

    /// Skips ahead so that parsing can continue after a grammar rule has failed. `state` is the number of upstream's
    /// parser state in which it failed.
    pub(crate) fn recover(&mut self, state: u16) {
        if self.stopped || self.count_recovery().is_err() {
            return;
        }

        // After a second failure at the same token and state, a token is skipped to ensure progress.
        if self.last_position == Some(self.position) && self.last_states.contains(&state) {
            self.consume();
        }
        self.last_position = Some(self.position);
        self.last_states.push(state);
        let wanted = self.recovery_set();
        // If skipping hits its limit, the parser has been stopped, so the error needs no handling.
        drop(self.skip_until(wanted));
    }

    fn recovery_set(&self) -> Set {
        self.follows.iter().fold(Set::NOTHING, |all, follow| all.with(*follow)).without_end()
    }

    fn skip_until(&mut self, wanted: Set) -> Parsed<()> {
        let mut skipped = 0;
        while self.token() != Token::End && !wanted.has(self.token()) {
            if skipped == MAX_SKIPPED_TOKENS {
                self.stop(Some(format!(
                    "error recovery token lookahead limit exceeded: {MAX_SKIPPED_TOKENS}"
                )));
                return Err(Failed);
            }
            skipped += 1;
            self.consume();
        }
        if self.stopped { Err(Failed) } else { Ok(()) }
    }
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\t', "\\t").replace('\n', "\\n").replace('\r', "\\r"))
}
