//! The expressions of APPLY and FILTER.
//!
//! From the loosest to the tightest, the operators are `||`, `&&`, the comparisons, `+ -`, `* / %`, `^`, and the
//! prefixes `!` and `-`. Only `^` groups to the right.

use std::cmp::Ordering;

use super::functions::Function;
use crate::datatypes::brief::Brief;
use crate::resp::number::parse_f64;
use crate::search::SearchError;
use crate::search::error::{check_limit, shown};
use crate::search::limits::{DEPTH_MAX, QUERY_BYTES_MAX, TOKENS_MAX};
use crate::search::meter::Meter;
use crate::search::projection::Record;
use crate::search::query::Parameters;
use crate::search::text::{find_unescaped, is_word_byte, unescaped};
use crate::search::value::Value;

#[derive(Debug)]
pub(super) enum Expression {
    Constant(Value),
    Property {
        column: usize,
        name: Brief,
    },
    Not(Box<Expression>),
    /// Each operator combines the value so far with its operand. So a long sum is no deep tree.
    Chain(Box<Expression>, Vec<(Operator, Expression)>),
    Call(Function, Vec<Expression>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Or,
    And,
    Equal,
    NotEqual,
    LessOrEqual,
    GreaterOrEqual,
    Less,
    Greater,
    Add,
    Subtract,
    Multiply,
    Divide,
    Remainder,
    Power,
}

/// Each operator with its precedence. A text comes before its own prefixes.
const OPERATORS: [(&str, Operator, u8); 14] = [
    ("||", Operator::Or, 1),
    ("&&", Operator::And, 2),
    ("==", Operator::Equal, 3),
    ("!=", Operator::NotEqual, 3),
    ("<=", Operator::LessOrEqual, 3),
    (">=", Operator::GreaterOrEqual, 3),
    ("<", Operator::Less, 3),
    (">", Operator::Greater, 3),
    ("+", Operator::Add, 4),
    ("-", Operator::Subtract, 4),
    ("*", Operator::Multiply, 5),
    ("/", Operator::Divide, 5),
    ("%", Operator::Remainder, 5),
    ("^", Operator::Power, 6),
];

/// Above that of every binary operator.
const PREFIX_PRECEDENCE: u8 = 7;

/// Gives the position of a property in the records.
type Resolver<'a> = &'a mut dyn FnMut(&[u8]) -> Result<usize, SearchError>;

impl Expression {
    pub(super) fn parse<'a>(
        text: &'a [u8],
        parameters: &'a Parameters<'a>,
        resolve: Resolver<'a>,
    ) -> Result<Self, SearchError> {
        check_limit(text.len(), QUERY_BYTES_MAX, "bytes in an expression")?;
        let mut parser = Parser {
            length: text.len(),
            rest: text,
            parameters,
            resolve,
            depth: 0,
            operands: 0,
        };
        let expression = parser.expression(0)?;
        if !parser.rest.trim_ascii().is_empty() {
            return Err(parser.syntax_error());
        }
        Ok(expression)
    }

    pub(super) fn evaluate(
        &self,
        record: &Record,
        meter: &mut Meter<'_>,
    ) -> Result<Value, SearchError> {
        let value = match self {
            Self::Constant(value) => value.clone(),
            Self::Property { column, name } => match record.get(*column) {
                Value::Missing => return Err(missing_property(name)),
                value => value.clone(),
            },
            Self::Not(operand) => Value::boolean(!operand.evaluate(record, meter)?.is_true()),
            Self::Chain(first, rest) => Self::chain(first, rest, record, meter)?,
            Self::Call(function, arguments) => function.evaluate(arguments, record, meter)?,
        };
        meter.spend_on_bytes(2 * value.bytes())?;
        Ok(value)
    }

    fn chain(
        first: &Self,
        rest: &[(Operator, Self)],
        record: &Record,
        meter: &mut Meter<'_>,
    ) -> Result<Value, SearchError> {
        let mut value = first.evaluate(record, meter)?;
        for (operator, operand) in rest {
            value = match (operator, value.is_true()) {
                (Operator::Or, true) | (Operator::And, false) => Value::boolean(value.is_true()),
                _ => operator.apply(&value, &operand.evaluate(record, meter)?)?,
            };
        }
        Ok(value)
    }
}

fn missing_property(name: &[u8]) -> SearchError {
    SearchError::Invalid(format!(
        "Could not find the value for a parameter name, consider using EXISTS if applicable for {}",
        shown(name)
    ))
}

impl Operator {
    /// For `||` and `&&`, the left side has not decided the result.
    fn apply(self, left: &Value, right: &Value) -> Result<Value, SearchError> {
        let numbers = || left.to_number().zip(right.to_number());
        let is_number = |value: &Value| matches!(value, Value::Number(_) | Value::Stored(_));
        // A text is compared with a number as a number. As in Redis, NaN equals every number.
        let ordering = || match (left.is_present(), right.is_present()) {
            (true, true) if is_number(left) || is_number(right) => {
                numbers().map(|(a, b)| a.partial_cmp(&b).unwrap_or(Ordering::Equal))
            }
            (true, true) => Some(left.cmp(right)),
            (has_left, has_right) => Some(has_left.cmp(&has_right)),
        };
        let compare = |holds: fn(Ordering) -> bool| {
            let ordering = ordering()
                .ok_or_else(|| SearchError::invalid("Error converting string to number"))?;
            Ok(Value::boolean(holds(ordering)))
        };
        let compute = |operation: fn(f64, f64) -> f64| {
            let (a, b) = numbers().ok_or_else(|| SearchError::invalid("Invalid numeric value"))?;
            Ok(Value::Number(operation(a, b)))
        };
        match self {
            Self::Or | Self::And => Ok(Value::boolean(right.is_true())),
            Self::Equal => Ok(Value::boolean(ordering() == Some(Ordering::Equal))),
            Self::NotEqual => Ok(Value::boolean(ordering() != Some(Ordering::Equal))),
            Self::LessOrEqual => compare(Ordering::is_le),
            Self::GreaterOrEqual => compare(Ordering::is_ge),
            Self::Less => compare(Ordering::is_lt),
            Self::Greater => compare(Ordering::is_gt),
            Self::Add => compute(|a, b| a + b),
            Self::Subtract => compute(|a, b| a - b),
            Self::Multiply => compute(|a, b| a * b),
            Self::Divide => compute(|a, b| if b == 0.0 { f64::NAN } else { a / b }),
            Self::Remainder => compute(|a, b| a % b),
            Self::Power => compute(f64::powf),
        }
    }
}

struct Parser<'a> {
    length: usize,
    rest: &'a [u8],
    parameters: &'a Parameters<'a>,
    resolve: Resolver<'a>,
    depth: usize,
    operands: usize,
}

impl<'a> Parser<'a> {
    fn syntax_error(&self) -> SearchError {
        SearchError::syntax(self.length - self.rest.len(), self.rest)
    }

    fn take(&mut self, text: &str) -> bool {
        self.rest = self.rest.trim_ascii_start();
        let rest = self.rest.strip_prefix(text.as_bytes());
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn close(&mut self) -> Result<(), SearchError> {
        self.take(")")
            .then_some(())
            .ok_or_else(|| self.syntax_error())
    }

    fn advance(&mut self, bytes: usize) -> &'a [u8] {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    fn word(&mut self) -> &'a [u8] {
        let end = find_unescaped(self.rest, |byte| !is_word_byte(byte));
        self.advance(end.unwrap_or(self.rest.len()))
    }

    /// Reads operands that are joined by operators of at least this precedence.
    fn expression(&mut self, least: u8) -> Result<Expression, SearchError> {
        (self.depth, self.operands) = (self.depth + 1, self.operands + 1);
        check_limit(self.depth, DEPTH_MAX, "levels of nesting in an expression")?;
        check_limit(self.operands, TOKENS_MAX, "operands in an expression")?;
        let first = self.operand()?;
        let mut rest = Vec::new();
        while let Some((_, operator, precedence)) = OPERATORS
            .iter()
            .find(|(text, _, precedence)| *precedence >= least && self.take(text))
        {
            let least = precedence + u8::from(*operator != Operator::Power);
            rest.push((*operator, self.expression(least)?));
        }
        self.depth -= 1;
        if rest.is_empty() {
            return Ok(first);
        }
        Ok(Expression::Chain(Box::new(first), rest))
    }

    fn operand(&mut self) -> Result<Expression, SearchError> {
        if self.take("(") {
            let inner = self.expression(0)?;
            return self.close().map(|()| inner);
        }
        if self.take("!") {
            return Ok(Expression::Not(Box::new(
                self.expression(PREFIX_PRECEDENCE)?,
            )));
        }
        for (sign, operator) in [("-", Operator::Subtract), ("+", Operator::Add)] {
            if self.take(sign) {
                let zero = Box::new(Expression::Constant(Value::Number(0.0)));
                return Ok(Expression::Chain(
                    zero,
                    vec![(operator, self.expression(PREFIX_PRECEDENCE)?)],
                ));
            }
        }
        let start = self.rest;
        let name = self.word();
        if !name.is_empty() && self.take("(") {
            return self.call(name);
        }
        self.rest = start;
        self.atom()
    }

    fn call(&mut self, name: &[u8]) -> Result<Expression, SearchError> {
        let mut arguments = Vec::new();
        if !self.take(")") {
            arguments.push(self.expression(0)?);
            while self.take(",") {
                arguments.push(self.expression(0)?);
            }
            self.close()?;
        }
        Ok(Expression::Call(
            Function::parse(name, arguments.len())?,
            arguments,
        ))
    }

    /// It is apart from [`Self::operand`] to keep the recursive frames small.
    #[inline(never)]
    fn atom(&mut self) -> Result<Expression, SearchError> {
        let value = match self.rest {
            [b'@', ..] => {
                self.advance(1);
                let name = unescaped(self.word());
                let column = (self.resolve)(&name)?;
                let name = name.as_slice().into();
                return Ok(Expression::Property { column, name });
            }
            [b'$', ..] => {
                self.advance(1);
                Value::text(self.parameters.get(self.word())?)
            }
            [quote @ (b'"' | b'\''), inside @ ..] => {
                let length = find_unescaped(inside, |byte| byte == *quote);
                let length = length.ok_or_else(|| self.syntax_error())?;
                self.advance(length + 2);
                Value::text(&unescaped(inside.split_at(length).0))
            }
            _ => self.number_or_null()?,
        };
        Ok(Expression::Constant(value))
    }

    fn number_or_null(&mut self) -> Result<Value, SearchError> {
        let mut previous = 0;
        let is_part = |byte: &&u8| {
            let is_exponent_sign = matches!((previous, **byte), (b'e' | b'E', b'-' | b'+'));
            previous = **byte;
            byte.is_ascii_alphanumeric() || **byte == b'.' || is_exponent_sign
        };
        let length = self.rest.iter().take_while(is_part).count();
        let text = self.rest.split_at(length).0;
        let null = text.eq_ignore_ascii_case(b"NULL").then_some(Value::Null);
        let value = parse_f64(text).map(Value::Number).or(null);
        let value = value.ok_or_else(|| self.syntax_error())?;
        self.advance(length);
        Ok(value)
    }
}
