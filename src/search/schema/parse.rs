//! Parses the arguments of FT.CREATE and FT.ALTER.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{
    Algorithm, Definition, Field, FieldKind, Flag, GRAPH_OPTIONS, KeyType, Locator, Schema,
    SchemaHash, StorageOption, VectorField,
};
use crate::resp::Argv;
use crate::search::SearchError;
use crate::search::arguments::{Arguments, is_keyword, keyword};
use crate::search::error::{check_limit, shown};
use crate::search::limits::{DEFINITION_BYTES_MAX, DIMENSIONS_MAX, FIELDS_MAX, TEXT_FIELDS_MAX};
use crate::search::text::folded;
use crate::search::vector::{ElementType, Metric, VectorSpace};

/// Keeps the weighted length of a document finite.
const WEIGHT_MAX: f64 = 1e9;

const DEFINITION_BYTES: &str = "bytes in an index definition";

/// The first argument is the index's name.
pub(super) fn definition(argv: Argv<'_>) -> Result<Definition, SearchError> {
    let (mut arguments, mut skips_existing) = (within_limit(argv)?, false);
    let name = arguments.value("FT.CREATE")?.to_vec();
    let mut schema = index_options(&mut arguments, &mut skips_existing)?;
    add_fields(&mut schema, &mut arguments)?;
    finish(name, schema, skips_existing.then_some(0))
}

/// The arguments are those after the index's name.
pub(super) fn alteration(old: &Definition, argv: Argv<'_>) -> Result<Definition, SearchError> {
    let (mut arguments, mut schema) = (within_limit(argv)?, Schema::clone(&old.schema));
    let existing_fields = arguments
        .take_keyword("SKIPINITIALSCAN")
        .then_some(schema.fields.len());
    if existing_fields.is_none() {
        schema.cutoffs.clear();
    }
    if !arguments.take_keyword("SCHEMA") {
        return Err(SearchError::invalid("ALTER must be followed by SCHEMA"));
    }
    if !arguments.take_keyword("ADD") {
        return Err(SearchError::invalid(
            "Unknown action passed to ALTER SCHEMA",
        ));
    }
    add_fields(&mut schema, &mut arguments)?;
    let altered = finish(old.name.clone(), schema, existing_fields)?;
    // In the stored form, the new field follows the options of the last one.
    let stored = Definition::decode(&altered.encode());
    if !stored.is_ok_and(|it| it.schema.names == altered.schema.names) {
        return Err(SearchError::unsupported(
            "a new field with the name of an option",
        ));
    }
    Ok(altered)
}

/// The canonical form omits some arguments, so this early check allows more.
fn within_limit(argv: Argv<'_>) -> Result<Arguments<'_>, SearchError> {
    let bytes: usize = argv.iter().map(|argument| argument.len() + 1).sum();
    check_limit(bytes / 4, DEFINITION_BYTES_MAX, DEFINITION_BYTES)?;
    Ok(Arguments::new(argv))
}

fn add_fields(schema: &mut Schema, arguments: &mut Arguments<'_>) -> Result<(), SearchError> {
    if arguments.peek().is_none() {
        return Err(SearchError::invalid("Fields arguments are missing"));
    }
    while let Some(identifier) = arguments.next() {
        add_field(schema, field(identifier, schema.key_type, arguments)?)?;
    }
    Ok(())
}

pub(super) fn finish(
    name: Vec<u8>,
    mut schema: Schema,
    existing_fields: Option<usize>,
) -> Result<Definition, SearchError> {
    schema.hash = schema.compute_hash();
    let definition = Definition {
        name,
        schema: Arc::new(schema),
        existing_fields,
    };
    check_limit(
        definition.encode().len(),
        DEFINITION_BYTES_MAX,
        DEFINITION_BYTES,
    )?;
    Ok(definition)
}

/// Reads up to and including SCHEMA.
fn index_options(
    arguments: &mut Arguments<'_>,
    skips_existing: &mut bool,
) -> Result<Schema, SearchError> {
    let mut schema = Schema {
        key_type: KeyType::Hash,
        prefixes: Vec::new(),
        score: 1.0,
        stop_words: None,
        options: BTreeSet::new(),
        fields: Vec::new(),
        text_fields: Vec::new(),
        names: BTreeMap::new(),
        cutoffs: Vec::new(),
        hash: SchemaHash(0),
    };
    loop {
        let argument = arguments.next();
        let argument = argument.ok_or_else(|| SearchError::invalid("No schema found"))?;
        match keyword(argument).as_str() {
            "SCHEMA" => break,
            "ON" => {
                schema.key_type = KeyType::from_keyword(arguments.value("ON")?)
                    .ok_or_else(|| SearchError::invalid("Invalid rule type"))?;
            }
            "PREFIX" => schema.prefixes = arguments.list("PREFIX")?.iter().map(Vec::from).collect(),
            "STOPWORDS" => {
                schema.stop_words = Some(arguments.list("STOPWORDS")?.iter().map(folded).collect());
            }
            "SCORE" => schema.score = arguments.number("SCORE", 1.0)?,
            "LANGUAGE" => arguments.language()?,
            "INDEXALL" => _ = arguments.value("INDEXALL")?,
            "SKIPINITIALSCAN" => *skips_existing = true,
            option @ ("FILTER" | "TEMPORARY" | "LANGUAGE_FIELD" | "SCORE_FIELD"
            | "PAYLOAD_FIELD") => return Err(SearchError::unsupported(option)),
            _ => {
                let unknown = || format!("Unknown argument `{}`", shown(argument));
                let option = StorageOption::from_keyword(argument);
                let option = option.ok_or_else(|| SearchError::Invalid(unknown()))?;
                schema.options.insert(option);
            }
        }
    }
    if schema.prefixes.is_empty() {
        schema.prefixes.push(Vec::new());
    }
    Ok(schema)
}

fn add_field(schema: &mut Schema, field: Field) -> Result<(), SearchError> {
    let id = schema.fields.len();
    if schema.names.insert(field.name.clone(), id).is_some() {
        let text = format!("Duplicate field in schema - {}", shown(&field.name));
        return Err(SearchError::Invalid(text));
    }
    if matches!(field.kind, FieldKind::Text { .. }) {
        schema.text_fields.push(id);
    }
    schema.fields.push(field);
    check_limit(schema.fields.len(), FIELDS_MAX, "fields in a schema")?;
    let texts = schema.text_fields.len();
    check_limit(texts, TEXT_FIELDS_MAX, "TEXT fields in a schema")
}

fn field(
    identifier: &[u8],
    key_type: KeyType,
    arguments: &mut Arguments<'_>,
) -> Result<Field, SearchError> {
    let name = if arguments.take_keyword("AS") {
        arguments.value("AS")?
    } else {
        identifier
    };
    let locator = Locator::parse(key_type, identifier).ok_or_else(|| {
        let (path, name) = (shown(identifier), shown(name));
        SearchError::Invalid(format!("Invalid JSONPath '{path}' in attribute '{name}'"))
    })?;
    let mut kind = field_kind(name, key_type, arguments)?;
    let mut flags = BTreeSet::new();
    while let Some(argument) = arguments.peek() {
        match (&mut kind, Flag::from_keyword(argument)) {
            (kind, Some(flag)) if allows(*kind, flag) => {
                flags.insert(flag);
                arguments.next();
            }
            (FieldKind::Text { weight }, _) if arguments.take_keyword("WEIGHT") => {
                *weight = arguments.number("WEIGHT", WEIGHT_MAX)?;
            }
            (FieldKind::Text { .. }, _) if is_keyword(argument, "PHONETIC") => {
                return Err(SearchError::unsupported("PHONETIC"));
            }
            (FieldKind::Tag { separator }, _) if arguments.take_keyword("SEPARATOR") => {
                *separator = Some(tag_separator(arguments.value("SEPARATOR")?)?);
            }
            _ => break,
        }
    }
    let sorts_folded = key_type == KeyType::Hash
        && flags.contains(&Flag::Sortable)
        && !flags.contains(&Flag::Unnormalized)
        && !flags.contains(&Flag::CaseSensitive);
    Ok(Field {
        identifier: identifier.to_vec(),
        locator,
        name: name.to_vec(),
        kind,
        flags,
        sorts_folded,
    })
}

fn field_kind(
    name: &[u8],
    key_type: KeyType,
    arguments: &mut Arguments<'_>,
) -> Result<FieldKind, SearchError> {
    let name = shown(name);
    let Some(kind) = arguments.next() else {
        let text = format!("Field `{name}` does not have a type");
        return Err(SearchError::Invalid(text));
    };
    match keyword(kind).as_str() {
        "TEXT" => Ok(FieldKind::Text { weight: 1.0 }),
        "TAG" => Ok(FieldKind::Tag {
            separator: (key_type == KeyType::Hash).then_some(b','),
        }),
        "NUMERIC" => Ok(FieldKind::Numeric),
        "GEO" => Ok(FieldKind::Geo),
        "VECTOR" => vector_field(arguments).map(FieldKind::Vector),
        "GEOSHAPE" => Err(SearchError::unsupported("GEOSHAPE")),
        _ => Err(SearchError::Invalid(format!(
            "Invalid field type for field `{name}`"
        ))),
    }
}

/// A flag that a type does not allow is the name of the next field, as in Redis.
fn allows(kind: FieldKind, flag: Flag) -> bool {
    let is_text = matches!(kind, FieldKind::Text { .. });
    let is_tag = matches!(kind, FieldKind::Tag { .. });
    match flag {
        Flag::IndexMissing => true,
        Flag::Sortable | Flag::Unnormalized | Flag::NoIndex => {
            !matches!(kind, FieldKind::Vector(_))
        }
        Flag::SuffixTrie | Flag::IndexEmpty => is_text || is_tag,
        Flag::NoStem => is_text,
        Flag::CaseSensitive => is_tag,
    }
}

fn tag_separator(argument: &[u8]) -> Result<u8, SearchError> {
    match argument {
        [separator] => Ok(*separator),
        _ => Err(SearchError::Invalid(format!(
            "Tag separator must be a single character. Got `{}`",
            shown(argument)
        ))),
    }
}

fn vector_field(arguments: &mut Arguments<'_>) -> Result<VectorField, SearchError> {
    const ALGORITHM: &str = "vector similarity algorithm";
    const UNKNOWN: &str = "Unknown argument";
    let algorithm = arguments.value(ALGORITHM)?;
    if is_keyword(algorithm, "SVS-VAMANA") {
        return Err(SearchError::unsupported("SVS-VAMANA"));
    }
    let algorithm = Algorithm::from_keyword(algorithm)
        .ok_or_else(|| SearchError::bad_arguments(ALGORITHM, UNKNOWN))?;
    let (mut element_type, mut dimensions, mut metric) = (None, None, None);
    let mut graph = GRAPH_OPTIONS.map(|(_, default)| default);
    let mut options = Arguments::new(arguments.list("vector similarity number of parameters")?);
    while let Some(name) = options.next() {
        let option = format!(
            "vector similarity {} index {}",
            algorithm.keyword(),
            shown(name)
        );
        let unknown = || SearchError::bad_arguments(&option, UNKNOWN);
        match (keyword(name).as_str(), algorithm) {
            ("TYPE", _) => {
                let known = ElementType::from_keyword(options.value(&option)?);
                element_type = Some(known.ok_or_else(unknown)?);
            }
            ("DISTANCE_METRIC", _) => {
                metric = Some(Metric::from_keyword(options.value(&option)?).ok_or_else(unknown)?);
            }
            ("DIM", _) => dimensions = Some(options.natural(&option)?),
            ("INITIAL_CAP" | "BLOCK_SIZE", _) => _ = options.natural(&option)?,
            ("M", Algorithm::Hnsw) => graph[0] = options.natural(&option)?,
            ("EF_CONSTRUCTION", Algorithm::Hnsw) => graph[1] = options.natural(&option)?,
            ("EF_RUNTIME", Algorithm::Hnsw) => graph[2] = options.natural(&option)?,
            ("EPSILON", Algorithm::Hnsw) => _ = options.number(&option, f64::MAX)?,
            ("RERANK", Algorithm::Hnsw) => _ = options.value(&option)?,
            _ => return Err(unknown()),
        }
    }
    let missing = |option: &str| {
        SearchError::Invalid(format!(
            "Missing mandatory parameter: cannot create {} index without specifying {option} argument",
            algorithm.keyword()
        ))
    };
    let space = VectorSpace {
        element_type: element_type.ok_or_else(|| missing("TYPE"))?,
        dimensions: dimensions.ok_or_else(|| missing("DIM"))?,
        metric: metric.ok_or_else(|| missing("DISTANCE_METRIC"))?,
    };
    if space.dimensions == 0 {
        let option = format!("vector similarity {} index DIM", algorithm.keyword());
        return Err(SearchError::bad_arguments(
            &option,
            "Value is outside acceptable bounds",
        ));
    }
    check_limit(space.dimensions, DIMENSIONS_MAX, "dimensions in a vector")?;
    Ok(VectorField {
        space,
        algorithm,
        graph,
    })
}
