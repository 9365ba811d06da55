//! The grammar of queries: how conditions combine. [`super::clause`] builds each condition.
//!
//! | | Dialect 1 | Dialect 2 |
//! |---|---|---|
//! | `a b \| (c) d` | `((a b) \| c) d` | `(a b) \| (c d)` |
//! | `-a b` | `-(a b)` | `(-a) b` |
//! | `@f:a b \| c` | `@f:((a b) \| c)` | `((@f:a) b) \| c` |
//!
//! A function returns `None` for a part that has only stop words. Such a part counts as if it were not there.

use super::clause::Clauses;
use super::lexer::{Form, Lexeme, Token, tokenize};
use super::{Dialect, Filter, Node, Parameters, Query, Syntax, TextFields};
use crate::search::SearchError;
use crate::search::error::check_limit;
use crate::search::limits::DEPTH_MAX;
use crate::search::schema::Schema;
use crate::types::ColdSort as _;

type Parsed = Result<Option<Node>, SearchError>;

pub(in crate::search) fn parse(
    text: &[u8],
    schema: &Schema,
    syntax: &Syntax,
    parameters: &Parameters<'_>,
    filters: &[Filter<'_>],
) -> Result<Query, SearchError> {
    let lexemes = tokenize(text, syntax.dialect)?;
    let mut parser = Parser {
        rest: &lexemes,
        clauses: Clauses::new(text, schema, syntax, parameters),
        dialect: syntax.dialect,
        scope: None,
        depth: 0,
    };
    let root = match lexemes.as_slice() {
        [] => None,
        [(Token::Symbol(b'*'), _)] => {
            parser.next();
            Some(Node::All)
        }
        _ => parser.expression()?,
    };
    if syntax.dialect == Dialect::Two && parser.take(Token::Arrow) {
        let Token::Brackets(inside) = parser.next() else {
            return Err(parser.clauses.syntax_error());
        };
        let clause = parser.clauses.knn(inside)?;
        if let Some(attributes) = parser.attributes() {
            parser.clauses.attributes(attributes, Some(clause))?;
        }
    }
    parser.expect(Token::End)?;
    let mut nodes = vec![root.unwrap_or(Node::Nothing)];
    for filter in filters {
        nodes.push(parser.clauses.filter(filter)?);
    }
    parser.clauses.finish(all(nodes).unwrap_or(Node::Nothing))
}

struct Parser<'a> {
    rest: &'a [Lexeme<'a>],
    clauses: Clauses<'a>,
    dialect: Dialect,
    /// The fields that an enclosing `@field:` has named.
    scope: Option<TextFields>,
    depth: usize,
}

impl<'a> Parser<'a> {
    fn peek(&self) -> Token<'a> {
        self.rest.first().map_or(Token::End, |(token, _)| *token)
    }

    fn next(&mut self) -> Token<'a> {
        let Some((token, offset)) = self.rest.split_off_first() else {
            return Token::End;
        };
        self.clauses.offset = *offset;
        *token
    }

    fn take(&mut self, token: Token<'_>) -> bool {
        self.peek() == token && self.next() == token
    }

    fn expect(&mut self, token: Token<'_>) -> Result<(), SearchError> {
        if self.next() != token {
            return Err(self.clauses.syntax_error());
        }
        Ok(())
    }

    fn expression(&mut self) -> Parsed {
        match self.dialect {
            Dialect::One => self.sequence(|_| false),
            Dialect::Two => self.alternatives(),
        }
    }

    fn alternatives(&mut self) -> Parsed {
        let mut nodes = Vec::new();
        loop {
            nodes.extend(match self.dialect {
                Dialect::One => self.operand()?,
                Dialect::Two => self.sequence(|_| false)?,
            });
            if !self.take(Token::Symbol(b'|')) {
                return Ok(any(nodes));
            }
        }
    }

    /// Conditions that must all hold, up to a token that cannot start one, or that `is_end` accepts.
    fn sequence(&mut self, is_end: fn(Token<'_>) -> bool) -> Parsed {
        let mut nodes = Vec::new();
        loop {
            nodes.extend(match self.dialect {
                Dialect::One => self.alternatives()?,
                Dialect::Two => self.operand()?,
            });
            let next = self.peek();
            if is_end(next)
                || matches!(next, Token::End | Token::Arrow | Token::Symbol(b')' | b'|'))
            {
                return Ok(all(nodes));
            }
        }
    }

    fn operand(&mut self) -> Parsed {
        self.depth += 1;
        check_limit(self.depth, DEPTH_MAX, "levels of nesting in a query")?;
        let node = match self.next() {
            Token::Symbol(b'(') => self.group(),
            Token::Symbol(b'-') => self.negation(),
            Token::Symbol(b'~') => self.optional(),
            Token::Fields(names) => self.field_condition(names),
            token => self.leaf(token),
        }?;
        self.depth -= 1;
        self.with_attributes(node)
    }

    fn group(&mut self) -> Parsed {
        let node = self.expression()?;
        self.expect(Token::Symbol(b')'))?;
        Ok(node)
    }

    fn negation(&mut self) -> Parsed {
        let node = match self.dialect {
            Dialect::One => self.sequence(|token| match token {
                Token::Term(term) => term.form == Form::Quoted,
                _ => matches!(token, Token::Symbol(b'-' | b'~')),
            }),
            Dialect::Two => self.operand(),
        }?;
        Ok(node.map(|node| Node::Not(Box::new(node))))
    }

    fn optional(&mut self) -> Parsed {
        let node = match self.dialect {
            Dialect::One => self.sequence(|token| token == Token::Symbol(b'~')),
            Dialect::Two => self.operand(),
        }?;
        Ok(Some(Node::Optional(Box::new(
            node.unwrap_or(Node::Nothing),
        ))))
    }

    fn field_condition(&mut self, names: &[u8]) -> Parsed {
        if self.scope.is_some() && self.dialect == Dialect::Two {
            return Err(self.clauses.syntax_error());
        }
        if let Token::Braces(_) | Token::Brackets(_) = self.peek() {
            return self.value_condition(names).map(Some);
        }
        let inner = self.clauses.text_fields(names)?;
        let outer = self.scope;
        self.scope = Some(TextFields(inner.0 & outer.unwrap_or(TextFields::ALL).0));
        let mut nodes = Vec::from_iter(self.operand()?);
        while self.dialect == Dialect::One
            && let [(Token::Symbol(b'|'), _), (next, _), ..] = self.rest
            && !matches!(next, Token::Fields(_))
        {
            self.next();
            nodes.extend(self.operand()?);
        }
        self.scope = outer;
        Ok(any(nodes))
    }

    /// Errors point at the field, so this takes the braces or brackets last.
    fn value_condition(&mut self, name: &[u8]) -> Result<Node, SearchError> {
        let node = match self.peek() {
            Token::Braces(inside) => self.clauses.tags(name, inside),
            Token::Brackets(inside) => self.clauses.range(name, inside),
            _ => Err(self.clauses.syntax_error()),
        };
        self.next();
        node
    }

    /// A condition without any inside it. It is apart from [`Self::operand`] to keep the recursive frames small.
    #[inline(never)]
    fn leaf(&mut self, token: Token<'a>) -> Parsed {
        let fields = self.scope.unwrap_or(TextFields::ALL);
        let is_unscoped = self.scope.is_none();
        let is_plain =
            |token| matches!(token, Token::Term(it) if it.form == Form::Plain && !it.has_stars());
        match token {
            // Dialect 1 reads a run of words as one operand.
            Token::Term(term) if self.dialect == Dialect::One && is_plain(token) => {
                let mut nodes = Vec::from_iter(self.clauses.term(term, fields)?);
                while is_plain(self.peek())
                    && let Token::Term(term) = self.next()
                {
                    nodes.extend(self.clauses.term(term, fields)?);
                }
                Ok(all(nodes))
            }
            Token::Term(term) => self.clauses.term(term, fields),
            Token::Wildcard(pattern) => self.clauses.wildcard(pattern, fields).map(Some),
            Token::Symbol(b'%') => self.fuzzy(fields).map(Some),
            Token::Symbol(b'*') if is_unscoped && self.dialect == Dialect::Two => {
                Ok(Some(Node::All))
            }
            Token::Missing(field) if is_unscoped => self.clauses.missing(field).map(Some),
            Token::Comparison {
                field,
                operator,
                operand,
            } if is_unscoped => self.clauses.comparison(field, operator, operand).map(Some),
            _ => Err(self.clauses.syntax_error()),
        }
    }

    /// Reads what follows the first `%`.
    fn fuzzy(&mut self, fields: TextFields) -> Result<Node, SearchError> {
        const DISTANCE_MAX: usize = 3;
        let mut distance = 1;
        while distance < DISTANCE_MAX && self.take(Token::Symbol(b'%')) {
            distance += 1;
        }
        let term = match self.next() {
            Token::Term(term) if !term.has_stars() => term,
            _ => return Err(self.clauses.syntax_error()),
        };
        for _ in 0..distance {
            self.expect(Token::Symbol(b'%'))?;
        }
        self.clauses.fuzzy(term, distance, fields)
    }

    /// Takes `=> {...}`, and returns the inside.
    fn attributes(&mut self) -> Option<&'a [u8]> {
        let [(Token::Arrow, _), (Token::Braces(inside), _), ..] = self.rest else {
            return None;
        };
        self.next();
        self.next();
        Some(inside)
    }

    fn with_attributes(&mut self, node: Option<Node>) -> Parsed {
        let Some(attributes) = self.attributes() else {
            return Ok(node);
        };
        let clause = match node {
            Some(Node::VectorRange { clause, .. }) => Some(clause),
            _ => None,
        };
        Ok(match self.clauses.attributes(attributes, clause)? {
            Some(weight) => node.map(|node| Node::Weighted(weight, Box::new(node))),
            None => node,
        })
    }
}

fn all(nodes: Vec<Node>) -> Option<Node> {
    let mut conjuncts = Vec::new();
    for node in nodes {
        match node {
            Node::And(inner) => conjuncts.extend(inner),
            node => conjuncts.push(node),
        }
    }
    if conjuncts.len() < 2 {
        return conjuncts.pop();
    }
    // Distances are costly, so a row must pass the other conditions first.
    conjuncts.cold_sort_by_key(|node| matches!(node, Node::VectorRange { .. }));
    Some(Node::And(conjuncts))
}

fn any(nodes: Vec<Node>) -> Option<Node> {
    let mut alternatives = Vec::new();
    for node in nodes {
        match node {
            Node::Or(inner) => alternatives.extend(inner),
            node => alternatives.push(node),
        }
    }
    if alternatives.len() < 2 {
        return alternatives.pop();
    }
    Some(Node::Or(alternatives))
}
