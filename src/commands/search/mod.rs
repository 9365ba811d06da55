//! The search commands. This module checks a call and its user, and `server/multi_node/search.rs` runs it.

mod limits;
mod table;

use std::sync::Arc;

pub(super) use self::limits::{check_room, must_wait};
pub(super) use self::table::COMMANDS;
use self::table::Verb;
use super::acl::{check_prefixes, covers_prefixes};
use super::args::Args;
use super::{Command, CommandError, Context, Flow, Outcome};
use crate::acl::Access;
use crate::node::Node;
use crate::resp::Argv;
use crate::search::{Definition, DropIndex, Request, Schema, SearchError};
use crate::session::Session;
use crate::types::Database;

/// A call that its user may make.
#[derive(Debug)]
pub(crate) enum SearchCall {
    Create(Definition),
    Query(Arc<Schema>, Arc<Request>),
    Describe(Definition),
    Drop {
        definition: Definition,
        deletes_documents: bool,
    },
}

impl SearchCall {
    /// The error is the reply.
    pub(crate) fn parse(
        node: &Node,
        session: &mut Session,
        (command, argv): (&Command, Argv<'_>),
    ) -> Result<Self, String> {
        let verb = Verb::find(command).ok_or("ERR this is no search command")?;
        match verb {
            _ if session.database == Database(0) => {}
            Verb::Create => return Err("Cannot create index on db != 0".to_owned()),
            _ => return Err("ERR indexes exist only in database 0".to_owned()),
        }
        let (catalog, name) = (
            node.search.definitions.catalog(),
            argv.get(1).unwrap_or_default(),
        );
        let find = |missing| catalog.get(name).cloned().ok_or(missing);
        let (definition, access) = match verb {
            Verb::Create => (Definition::parse(argv), Access::WRITE),
            Verb::Drop => (find(SearchError::NoIndexToDrop), Access::WRITE),
            Verb::Info => (find(SearchError::NoIndexToDescribe), Access::READ),
            Verb::Search | Verb::Aggregate => (
                find(SearchError::NoIndexToQuery(name.to_vec())),
                Access::READ,
            ),
        };
        let definition = definition.map_err(|error| error.to_string())?;
        let schema = Arc::clone(&definition.schema);
        check_prefixes(node, session, (command, argv), &schema, access)?;
        let query = |request| Self::Query(Arc::clone(&schema), Arc::new(request));
        let call = match verb {
            Verb::Create => Ok(Self::Create(definition)),
            Verb::Info => Ok(Self::Describe(definition)),
            Verb::Search => Request::search(argv, &schema).map(query),
            Verb::Aggregate => Request::aggregate(argv, &schema).map(query),
            Verb::Drop => DropIndex::parse(argv).map(|it| Self::Drop {
                definition,
                deletes_documents: it.deletes_documents,
            }),
        };
        call.map_err(|error| error.to_string())
    }
}

/// `FT._LIST`. It leaves out the indexes whose keys the user may not read.
fn list(context: &mut Context<'_>, argv: Argv<'_>) -> Outcome {
    let mut args = Args::new(argv, 1);
    let wants_definitions = args.take("DEFINITIONS");
    if !args.is_done() {
        return Err(CommandError::Syntax);
    }
    let catalog = context.node.search.definitions.catalog();
    let is_visible = |definition: &&Definition| {
        context.session.database == Database(0)
            && covers_prefixes(
                context.node,
                context.session,
                &definition.schema,
                Access::READ,
            )
    };
    let visible: Vec<_> = catalog.iter().filter(is_visible).collect();
    let reply = &mut context.reply;
    reply.array(visible.len());
    for definition in visible {
        if wants_definitions {
            let arguments = definition.arguments();
            reply.array(arguments.len());
            arguments.iter().for_each(|it| reply.bulk(it));
        } else {
            reply.bulk(&definition.name);
        }
    }
    Ok(Flow::Done)
}
