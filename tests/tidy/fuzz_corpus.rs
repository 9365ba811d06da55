//! Compiles the fuzz targets and replays `fuzz/corpus` through them. `.ci/fuzz` searches for new inputs.

#![allow(
    clippy::indexing_slicing,
    clippy::unwrap_used,
    reason = "a fuzz target fails by panicking"
)]

#[path = "../../fuzz/fuzz_targets/commands.rs"]
mod commands;
#[path = "../../fuzz/fuzz_targets/context.rs"]
mod context;
#[path = "../../fuzz/fuzz_targets/json.rs"]
mod json;
#[path = "../../fuzz/fuzz_targets/log_segment.rs"]
mod log_segment;
#[path = "../../fuzz/fuzz_targets/peer_frame.rs"]
mod peer_frame;
#[path = "../../fuzz/fuzz_targets/record.rs"]
mod record;
#[path = "../../fuzz/fuzz_targets/request_reader.rs"]
mod request_reader;
#[path = "../../fuzz/fuzz_targets/restore.rs"]
mod restore;
#[path = "../../fuzz/fuzz_targets/search_aggregate.rs"]
mod search_aggregate;
#[path = "../../fuzz/fuzz_targets/search_partial.rs"]
mod search_partial;
#[path = "../../fuzz/fuzz_targets/search_query.rs"]
mod search_query;
#[path = "../../fuzz/fuzz_targets/search_schema.rs"]
mod search_schema;

use std::fs;
use std::path::Path;

#[test]
fn every_fuzz_target_passes_on_its_corpus() {
    let fuzz = Path::new(env!("CARGO_MANIFEST_DIR")).join("fuzz");
    for target in fs::read_dir(fuzz.join("fuzz_targets")).unwrap() {
        let target = target.unwrap().path();
        let name = target.file_stem().unwrap().to_str().unwrap();
        let check = match name {
            "commands" => commands::check,
            "context" => context::check,
            "json" => json::check,
            "log_segment" => log_segment::check,
            "peer_frame" => peer_frame::check,
            "record" => record::check,
            "request_reader" => request_reader::check,
            "restore" => restore::check,
            "search_schema" => search_schema::check,
            "search_query" => search_query::check,
            "search_aggregate" => search_aggregate::check,
            "search_partial" => search_partial::check,
            _ => panic!("add the fuzz target {name} to this test"),
        };
        for input in fs::read_dir(fuzz.join("corpus").join(name)).expect(name) {
            let input = input.unwrap().path();
            println!("{}", input.display());
            check(&fs::read(input).unwrap());
        }
    }
}
