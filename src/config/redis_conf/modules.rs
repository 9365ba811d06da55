//! The `loadmodule` lines of the modules that dynamo has built in: JSON and search.

use super::syntax::Directive;

/// Their files in Redis and Valkey, without `lib` and the extension. MODULE LIST shows some of the same names.
const BUILT_IN: [&str; 5] = ["rejson", "redisjson", "json", "redisearch", "search"];

/// Advice for a changed default of search. The same query would silently give other results.
pub(super) const OTHER_DEFAULT: &str = "queries without DIALECT or SCORER would use dialect 1 and BM25STD; let clients \
                                        send those options, and remove this one";

/// The arguments of the search module that change results, each with the value that dynamo has.
const DEFAULTS: [(&str, &str); 2] = [("DEFAULT_DIALECT", "1"), ("DEFAULT_SCORER", "BM25STD")];

pub(super) fn is_built_in(directive: &Directive) -> bool {
    let Some(path) = directive.arguments.first() else {
        return false;
    };
    let file = path.rsplit('/').next().unwrap_or_default().to_lowercase();
    let stem = file.split('.').next().unwrap_or_default();
    directive.name == "loadmodule" && BUILT_IN.contains(&stem.strip_prefix("lib").unwrap_or(stem))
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
