//! The replies of FT.SEARCH and FT.AGGREGATE, in the shapes that Redis's clients parse.

use super::Request;
use super::order::{Criterion, SortKey};
use super::partial::Hit;
use super::projection::Record;
use super::request::{HitFormat, Output};
use super::schema::{Flag, KeyType};
use super::value::Value;
use crate::datatypes::brief::Brief;
use crate::resp::number::format_double_17g;
use crate::resp::{Protocol, Reply};

#[derive(Debug)]
pub(crate) struct Answer<'r> {
    pub(super) request: &'r Request,
    pub(super) total: u64,
    /// One for each record of FT.SEARCH. FT.AGGREGATE has none.
    pub(super) hits: Vec<Hit>,
    pub(super) records: Vec<Record>,
}

impl Answer<'_> {
    /// A warning says why the result may be incomplete, and starts with an error code. RESP2 has no place for warnings,
    /// so there the first one is sent as an error in place of the result.
    pub(crate) fn write(&self, reply: &mut Reply<'_>, warnings: &[&str]) {
        let protocol = reply.protocol();
        if let (Protocol::Resp2, [warning, ..]) = (protocol, warnings) {
            return reply.error(warning);
        }
        let has_cursor = matches!(&self.request.output, Output::Aggregation(it) if it.has_cursor);
        if has_cursor {
            reply.array(2);
        }
        match protocol {
            Protocol::Resp2 => self.write_array(reply),
            Protocol::Resp3 => self.write_map(reply, warnings),
        }
        if has_cursor {
            // All rows are in this reply, so the cursor is exhausted.
            reply.integer(0);
        }
    }

    fn write_array(&self, reply: &mut Reply<'_>) {
        let items = match self.request.output {
            Output::Hits(format) => format.items(),
            Output::Aggregation(_) => 1,
        };
        reply.array(1 + items * self.records.len());
        reply.integer(self.total as i64);
        for (position, record) in self.records.iter().enumerate() {
            self.write_row(reply, self.hits.get(position), record);
        }
    }

    fn write_map(&self, reply: &mut Reply<'_>, warnings: &[&str]) {
        reply.map(5);
        reply.simple("attributes");
        reply.array(0);
        reply.simple("format");
        reply.simple("STRING");
        reply.simple("results");
        reply.array(self.records.len());
        for (position, record) in self.records.iter().enumerate() {
            reply.map(match self.request.output {
                Output::Hits(format) => format.items() + 1,
                Output::Aggregation(_) => 2,
            });
            self.write_row(reply, self.hits.get(position), record);
            reply.simple("values");
            reply.array(0);
        }
        reply.simple("total_results");
        reply.integer(self.total as i64);
        reply.simple("warning");
        reply.array(warnings.len());
        warnings.iter().for_each(|warning| reply.simple(warning));
    }

    /// In RESP3, each item follows its name.
    fn write_row(&self, reply: &mut Reply<'_>, hit: Option<&Hit>, record: &Record) {
        let name = |reply: &mut Reply<'_>, name: &str| {
            if reply.protocol() == Protocol::Resp3 {
                reply.simple(name);
            }
        };
        let names = match (&self.request.output, hit) {
            (Output::Hits(format), Some(hit)) => {
                name(reply, "id");
                reply.bulk(&hit.key);
                if format.has_score {
                    name(reply, "score");
                    reply.double(hit.score);
                }
                if format.has_sort_key {
                    name(reply, "sortkey");
                    self.write_sort_key(reply, hit, record);
                }
                if !format.has_content {
                    return;
                }
                &self.request.projection.names
            }
            (Output::Aggregation(pipeline), _) => &pipeline.names,
            (Output::Hits(_), None) => unreachable!("each record of FT.SEARCH has a hit"),
        };
        name(reply, "extra_attributes");
        write_properties(reply, names, record);
    }

    fn write_sort_key(&self, reply: &mut Reply<'_>, hit: &Hit, record: &Record) {
        let Request {
            schema,
            projection,
            reply_order: order,
            ..
        } = self.request;
        // Redis shows even a number as a text if it has read the number with the whole hash.
        let loaded = self
            .request
            .sort_field()
            .map(|id| schema.field(id))
            .and_then(|field| {
                let is_loaded = projection.includes_all
                    && schema.key_type == KeyType::Hash
                    && !field.has(Flag::Sortable);
                record
                    .get(projection.position(&field.name).filter(|_| is_loaded)?)
                    .to_text()
            });
        match loaded
            .as_deref()
            .map_or(hit.sort_key(*order), SortKey::Text)
        {
            SortKey::Number(number) if order.criterion != Criterion::Score => {
                reply.bulk(&[b"#", format_double_17g(number).as_bytes()].concat());
            }
            SortKey::Text(text) => reply.bulk(&[b"$", text].concat()),
            SortKey::Number(_) | SortKey::Missing => reply.null(),
        }
    }
}

impl HitFormat {
    /// The key, and whatever else a hit shows.
    fn items(self) -> usize {
        1 + usize::from(self.has_score)
            + usize::from(self.has_sort_key)
            + usize::from(self.has_content)
    }
}

fn write_properties(reply: &mut Reply<'_>, names: &[Brief], record: &Record) {
    let named = names.iter().zip(&record.values);
    let named = named.filter(|(_, value)| !matches!(value, Value::Missing));
    let properties = named.chain(record.rest.iter().map(|(name, value)| (name, value)));
    reply.map(properties.clone().count());
    for (name, value) in properties {
        reply.bulk(name);
        value.write(reply);
    }
}
