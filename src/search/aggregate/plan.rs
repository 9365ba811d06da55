//! Parses the stages of FT.AGGREGATE, and resolves the properties that they name.
//!
//! Until the first GROUPBY, a stage may name any field of the schema, which is then loaded too.

use super::expression::Expression;
use super::group::Grouping;
use super::reducer::Reducer;
use super::{Pipeline, Stage};
use crate::resp::Argv;
use crate::search::SearchError;
use crate::search::arguments::{Arguments, keyword};
use crate::search::cursors::Paging;
use crate::search::error::{check_limit, shown};
use crate::search::limits::{COLUMNS_MAX, STAGES_MAX};
use crate::search::projection::{Aliased, Conversion, KEY, Projection, Source, parse_aliased};
use crate::search::query::{Parameters, Query};
use crate::search::request::{CommonOptions, DEFAULT_COUNT, parse_limit, unknown_sort_property};
use crate::search::schema::{FieldKind, Flag, KeyType, Schema};

/// The arguments, split into stages. Their names can be resolved only after the query and PARAMS have been read.
#[derive(Default)]
pub(in crate::search) struct Outline<'a> {
    loads: Vec<Aliased<'a>>,
    loads_all: bool,
    stages: Vec<RawStage<'a>>,
    pub(in crate::search) adds_scores: bool,
    paging: Option<Paging>,
}

enum RawStage<'a> {
    Apply {
        expression: &'a [u8],
        name: &'a [u8],
    },
    Filter(&'a [u8]),
    Group {
        properties: Argv<'a>,
        reducers: Vec<RawReducer<'a>>,
    },
    Sort {
        keys: Argv<'a>,
        max: Option<usize>,
    },
    Limit(usize, usize),
}

struct RawReducer<'a> {
    function: &'a [u8],
    arguments: Argv<'a>,
    name: Option<&'a [u8]>,
}

fn alias<'a>(arguments: &mut Arguments<'a>) -> Result<Option<&'a [u8]>, SearchError> {
    let name = arguments.take_keyword("AS").then(|| arguments.value("AS"));
    name.transpose()
}

fn without_at(property: &[u8]) -> &[u8] {
    property.strip_prefix(b"@").unwrap_or(property)
}

impl<'a> Outline<'a> {
    pub(in crate::search) fn parse(
        arguments: &mut Arguments<'a>,
        common: &mut CommonOptions<'a>,
    ) -> Result<Self, SearchError> {
        let mut outline = Self::default();
        while let Some(argument) = arguments.next() {
            match keyword(argument).as_str() {
                "ADDSCORES" => outline.adds_scores = true,
                "WITHCURSOR" => outline.paging = Some(Paging::parse(arguments)?),
                "LOAD" => outline.parse_load(arguments)?,
                "APPLY" => {
                    let expression = arguments.value("APPLY")?;
                    let name = alias(arguments)?.unwrap_or(expression);
                    outline.stages.push(RawStage::Apply { expression, name });
                }
                "FILTER" => outline
                    .stages
                    .push(RawStage::Filter(arguments.value("FILTER")?)),
                "GROUPBY" => outline.parse_group(arguments)?,
                "SORTBY" => outline.parse_sort(arguments)?,
                "LIMIT" => {
                    let (offset, count) = parse_limit(arguments)?;
                    outline.stages.push(RawStage::Limit(offset, count));
                }
                _ => common.parse(argument, arguments)?,
            }
            check_limit(outline.stages.len(), STAGES_MAX, "stages in FT.AGGREGATE")?;
        }
        Ok(outline)
    }

    fn parse_load(&mut self, arguments: &mut Arguments<'a>) -> Result<(), SearchError> {
        if self
            .stages
            .iter()
            .any(|it| matches!(it, RawStage::Group { .. }))
        {
            return Err(SearchError::invalid(
                "LOAD cannot be applied after projectors or reducers",
            ));
        }
        if arguments.take_keyword("*") {
            self.loads_all = true;
        } else {
            self.loads
                .extend(parse_aliased(arguments.list("LOAD")?, "LOAD")?);
        }
        check_limit(self.loads.len(), COLUMNS_MAX, "properties in a result")
    }

    fn parse_group(&mut self, arguments: &mut Arguments<'a>) -> Result<(), SearchError> {
        let properties = arguments.list("GROUPBY")?;
        let mut reducers = Vec::new();
        while arguments.take_keyword("REDUCE") {
            reducers.push(RawReducer {
                function: arguments.value("REDUCE")?,
                arguments: arguments.list("REDUCE")?,
                name: alias(arguments)?,
            });
        }
        self.stages.push(RawStage::Group {
            properties,
            reducers,
        });
        Ok(())
    }

    fn parse_sort(&mut self, arguments: &mut Arguments<'a>) -> Result<(), SearchError> {
        let keys = arguments.list("SORTBY")?;
        check_limit(keys.len(), COLUMNS_MAX, "arguments of SORTBY")?;
        let max = arguments
            .take_keyword("MAX")
            .then(|| arguments.natural("MAX"));
        let max = max.transpose()?.filter(|max| *max > 0);
        // As in Redis, a LIMIT just before SORTBY applies to the sorted rows.
        let limit = self
            .stages
            .pop_if(|last| matches!(last, RawStage::Limit(..)));
        self.stages.push(RawStage::Sort { keys, max });
        self.stages.extend(limit);
        Ok(())
    }

    /// Returns what to take from each match, and the stages.
    pub(in crate::search) fn plan(
        &self,
        schema: &Schema,
        query: &Query,
        parameters: &Parameters<'_>,
    ) -> Result<(Projection, Pipeline), SearchError> {
        let mut scope = Scope {
            schema,
            loaded: self.projection(schema, query)?,
            grouped: None,
        };
        let mut stages = Vec::new();
        let mut rest = self.stages.as_slice();
        while let Some(stage) = rest.split_off_first() {
            match stage {
                RawStage::Apply { expression, name } => {
                    let expression = scope.expression(expression, parameters)?;
                    let column = scope.current().add(name, Source::Nowhere)?;
                    stages.push(Stage::Apply(expression, column));
                }
                RawStage::Filter(text) => {
                    stages.push(Stage::Filter(scope.expression(text, parameters)?));
                }
                RawStage::Group {
                    properties,
                    reducers,
                } => {
                    stages.push(Stage::Group(scope.grouping(*properties, reducers)?));
                }
                RawStage::Sort { keys, max } => {
                    stages.push(Stage::Sort(scope.sort_keys(*keys)?));
                    // As in Redis, SORTBY keeps ten rows unless MAX or a LIMIT of the same rows says otherwise.
                    let mut same_rows = rest
                        .iter()
                        .take_while(|it| !matches!(it, RawStage::Group { .. }));
                    let has_limit = same_rows.any(|it| matches!(it, RawStage::Limit(..)));
                    let count =
                        max.or((!has_limit && self.paging.is_none()).then_some(DEFAULT_COUNT));
                    stages.extend(count.map(|count| Stage::Limit { offset: 0, count }));
                }
                RawStage::Limit(offset, count) => stages.push(Stage::Limit {
                    offset: *offset,
                    count: *count,
                }),
            }
        }
        let pipeline = Pipeline {
            stages,
            names: scope.current().names.clone(),
            paging: self.paging,
        };
        Ok((scope.loaded, pipeline))
    }

    fn projection(&self, schema: &Schema, query: &Query) -> Result<Projection, SearchError> {
        let mut projection = Projection::default();
        projection.includes_all = self.loads_all;
        for (position, clause) in query.vectors.iter().enumerate() {
            if let Some(name) = &clause.name {
                projection.add(name, Source::Distance(position))?;
            }
        }
        if self.adds_scores {
            projection.add(b"__score", Source::Score)?;
        }
        for (identifier, name) in &self.loads {
            let identifier = without_at(identifier);
            let source = match query.find_distance(identifier) {
                Some(clause) => Source::Distance(clause),
                None => Source::find(schema, identifier, Conversion::Typed),
            };
            projection.add(name.unwrap_or(identifier), source)?;
        }
        Ok(projection)
    }
}

/// The properties that the next stage can name.
struct Scope<'a> {
    schema: &'a Schema,
    loaded: Projection,
    /// Those of the last GROUPBY, which replace the loaded ones.
    grouped: Option<Projection>,
}

impl Scope<'_> {
    fn current(&mut self) -> &mut Projection {
        self.grouped.as_mut().unwrap_or(&mut self.loaded)
    }

    /// Loads the property if that is possible and needed.
    fn find(&mut self, name: &[u8]) -> Result<Option<usize>, SearchError> {
        let position = self.current().position(name);
        if position.is_some() || self.grouped.is_some() {
            return Ok(position);
        }
        let schema = self.schema;
        let includes_all = self.loaded.includes_all;
        let conversion = match schema.find(name).map(|id| schema.field(id)) {
            // Redis then uses the value that it keeps for sorting.
            Some(field)
                if field.sorts_folded
                    && !includes_all
                    && !matches!(field.kind, FieldKind::Numeric) =>
            {
                Conversion::LowerCase
            }
            Some(_) => Conversion::Typed,
            None if name == KEY || (includes_all && schema.key_type == KeyType::Hash) => {
                Conversion::Typed
            }
            None => return Ok(None),
        };
        self.loaded
            .add(name, Source::find(schema, name, conversion))
            .map(Some)
    }

    fn expression(
        &mut self,
        text: &[u8],
        parameters: &Parameters<'_>,
    ) -> Result<Expression, SearchError> {
        Expression::parse(text, parameters, &mut |name| {
            // As in Redis, `LOAD *` gives an expression only the whole of a JSON document, and its SORTABLE fields.
            let is_hidden = self.loaded.includes_all
                && self.schema.key_type == KeyType::Json
                && self.current().position(name).is_none()
                && self
                    .schema
                    .find(name)
                    .is_some_and(|id| !self.schema.field(id).has(Flag::Sortable));
            let column = if is_hidden { None } else { self.find(name)? };
            column.ok_or_else(|| {
                SearchError::Invalid(format!(
                    "Property `{}` not loaded nor in pipeline",
                    shown(name)
                ))
            })
        })
    }

    fn sort_keys(&mut self, arguments: Argv<'_>) -> Result<Vec<(usize, bool)>, SearchError> {
        let mut keys: Vec<(usize, bool)> = Vec::new();
        for argument in arguments.iter() {
            match (argument, keyword(argument).as_str(), keys.last_mut()) {
                ([b'@', name @ ..], ..) => {
                    keys.push((
                        self.find(name)?
                            .ok_or_else(|| unknown_sort_property(name))?,
                        false,
                    ));
                }
                (_, direction @ ("ASC" | "DESC"), Some(key)) => key.1 = direction == "DESC",
                _ => {
                    let text =
                        format!("MISSING ASC or DESC after sort field ({})", shown(argument));
                    return Err(SearchError::Invalid(text));
                }
            }
        }
        Ok(keys)
    }

    fn grouping(
        &mut self,
        properties: Argv<'_>,
        reducers: &[RawReducer<'_>],
    ) -> Result<Grouping, SearchError> {
        let mut outputs = Projection::default();
        let mut add_output = |name: &[u8]| {
            if outputs.position(name).is_some() {
                let text = format!("Property `{}` specified more than once", shown(name));
                return Err(SearchError::Invalid(text));
            }
            outputs.add(name, Source::Nowhere)
        };
        let mut grouping = Grouping::default();
        for property in properties.iter() {
            let Some(name) = property.strip_prefix(b"@") else {
                let name = shown(property);
                let problem = format!("Unknown property `{name}`. Did you mean `@{name}`?");
                return Err(SearchError::bad_arguments("GROUPBY", &problem));
            };
            let unknown = || SearchError::Invalid(format!("No such property `{}`", shown(name)));
            grouping.keys.push(self.find(name)?.ok_or_else(unknown)?);
            add_output(name)?;
        }
        for raw in reducers {
            let reducer = Reducer::parse(raw.function, raw.arguments, &mut |name| {
                let name = without_at(name);
                let unknown = || {
                    format!(
                        "Property `{}` not present in document or pipeline",
                        shown(name)
                    )
                };
                self.find(name)?
                    .ok_or_else(|| SearchError::Invalid(unknown()))
            });
            grouping.reducers.push(reducer?);
            let arguments: Vec<_> = raw.arguments.iter().map(without_at).collect();
            let generated = [b"__generated_alias", raw.function, &arguments.join(&b',')].concat();
            add_output(raw.name.unwrap_or(&generated.to_ascii_lowercase()))?;
        }
        self.grouped = Some(outputs);
        Ok(grouping)
    }
}
