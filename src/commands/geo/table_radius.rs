//! Command table for GEORADIUS and its variants.

use super::radius;
use super::table::UNIT;
use crate::commands::{Arg, Cells, CommandSpec, Flag, Group, KeySpec, Semantics, Trait};

const COUNT: Arg = Arg::block(
    "count",
    &[
        Arg::integer("count").with("COUNT"),
        Arg::word("any", "ANY").maybe().since("6.2.0"),
    ],
)
.maybe();

const ORDER: Arg = Arg::one_of(
    "order",
    &[Arg::word("asc", "ASC"), Arg::word("desc", "DESC")],
)
.maybe();

const TO: Arg = Arg::one_of(
    "store",
    &[
        Arg::key("storekey").with("STORE"),
        Arg::key("storedistkey").with("STOREDIST"),
    ],
)
.maybe();

const AROUND_A_POINT: &[Arg] = &[
    Arg::key("key"),
    Arg::double("longitude"),
    Arg::double("latitude"),
    Arg::double("radius"),
    UNIT,
    Arg::word("withcoord", "WITHCOORD").maybe(),
    Arg::word("withdist", "WITHDIST").maybe(),
    Arg::word("withhash", "WITHHASH").maybe(),
    COUNT,
    ORDER,
    TO,
];

const AROUND_A_MEMBER: &[Arg] = &[
    Arg::key("key"),
    Arg::string("member"),
    Arg::double("radius"),
    UNIT,
    Arg::word("withcoord", "WITHCOORD").maybe(),
    Arg::word("withdist", "WITHDIST").maybe(),
    Arg::word("withhash", "WITHHASH").maybe(),
    COUNT,
    ORDER,
    TO,
];

/// The arguments without the final STORE option.
const fn shown(args: &'static [Arg]) -> &'static [Arg] {
    match args {
        [shown @ .., _] => shown,
        [] => args,
    }
}

const SHOWN: CommandSpec = CommandSpec {
    flags: &[Flag::Readonly],
    keys: KeySpec::one(1, &["RO", "access"]),
    complexity: "O(N+log(M)) where N is the number of elements inside the bounding box of the circular area delimited by center and radius and M is the number of items inside the index.",
    ..CommandSpec::read(Group::Geo, "1.0.0")
};

/// The variants that accept STORE. As in Redis, they are flagged as writes even without it.
const STORED: CommandSpec = CommandSpec {
    flags: &[Flag::Write, Flag::Denyoom, Flag::Movablekeys],
    semantics: Semantics::ReadModifyWrite,
    ..SHOWN
};

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "georadius",
        since: "3.2.0",
        arity: -6,
        keys: KeySpec::Storing {
            words: radius::STORE,
            from: 6,
        },
        summary: "Returns or stores the locations within a radius of a point.",
        args: AROUND_A_POINT,
        cells: Cells::Reach(radius::reach_of_point),
        traits: &[Trait::StoresLast],
        run: radius::georadius,
        ..STORED
    },
    CommandSpec {
        name: "georadius_ro",
        since: "3.2.10",
        arity: -6,
        summary: "GEORADIUS without STORE.",
        args: shown(AROUND_A_POINT),
        cells: Cells::Reach(radius::reach_of_point),
        run: radius::georadius_ro,
        ..SHOWN
    },
    CommandSpec {
        name: "georadiusbymember",
        since: "3.2.0",
        arity: -5,
        keys: KeySpec::Storing {
            words: radius::STORE,
            from: 5,
        },
        summary: "Returns or stores the locations within a radius of a member.",
        args: AROUND_A_MEMBER,
        cells: Cells::Reach(radius::reach_of_member),
        traits: &[Trait::StoresLast],
        run: radius::georadiusbymember,
        ..STORED
    },
    CommandSpec {
        name: "georadiusbymember_ro",
        since: "3.2.10",
        arity: -5,
        summary: "GEORADIUSBYMEMBER without STORE.",
        args: shown(AROUND_A_MEMBER),
        cells: Cells::Reach(radius::reach_of_member),
        run: radius::georadiusbymember_ro,
        ..SHOWN
    },
];
