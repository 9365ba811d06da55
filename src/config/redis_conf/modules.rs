//! The `loadmodule` lines of the modules that dynamo has built in, and of the others in Redis's packages.

use super::syntax::Directive;

/// Their files in Redis and Valkey, without `lib` and the extension. MODULE LIST shows some of the same names.
const BUILT_IN: [&str; 5] = ["rejson", "redisjson", "json", "redisearch", "search"];

/// The packages of Redis 8, Redis Stack and Valkey load these, whether or not a client uses them. They only add
/// commands. Any other module may protect the server, so its line stays an error.
const STOCK: [&str; 6] = [
    "redisbloom",
    "redistimeseries",
    "rediscompat",
    "redisgears",
    "redisgraph",
    "valkey_bloom",
];

/// Advice for a changed default of search. The same query would silently give other results.
pub(super) const OTHER_DEFAULT: &str = "queries without DIALECT or SCORER would use dialect 1 and BM25STD; let clients \
                                        send those options, and remove this one";

/// The arguments of the search module that change results, each with the value that dynamo has.
const DEFAULTS: [(&str, &str); 2] = [("DEFAULT_DIALECT", "1"), ("DEFAULT_SCORER", "BM25STD")];

pub(super) fn is_built_in(directive: &Directive) -> bool {
    loaded_among(directive, &BUILT_IN).is_some()
}

/// The name of the module, if the line loads one of a stock configuration that dynamo lacks.
pub(super) fn absent(directive: &Directive) -> Option<&'static str> {
    loaded_among(directive, &STOCK)
}

fn loaded_among(directive: &Directive, names: &[&'static str]) -> Option<&'static str> {
    let path = directive
        .arguments
        .first()
        .filter(|_| directive.name == "loadmodule")?;
    let file = path.rsplit('/').next()?.to_lowercase();
    let stem = file.split('.').next()?;
    let stem = stem.strip_prefix("lib").unwrap_or(stem);
    names.iter().copied().find(|it| *it == stem)
}

/// Whether the module's arguments change what a query returns.
pub(super) fn changes_default(directive: &Directive) -> bool {
    let pairs = directive.arguments.iter();
    let mut pairs = pairs.zip(directive.arguments.iter().skip(1));
    pairs.any(|(name, value)| {
        DEFAULTS.iter().any(|(option, default)| {
            name.eq_ignore_ascii_case(option) && !value.eq_ignore_ascii_case(default)
        })
    })
}
