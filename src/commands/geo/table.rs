//! Command table for geospatial indexes.

use super::{places, search};
use crate::commands::{
    Acl, Arg, ArgKind, Cells, CommandSpec, Dependence, Flag, Group, KeySpec, Semantics, Trait,
};
use crate::record::Kind;

const VERTEX: &[Arg] = &[
    Arg::new("longitude", ArgKind::Double),
    Arg::new("latitude", ArgKind::Double),
];
const POLYGON: Arg = Arg::block(
    "polygon",
    &[
        Arg::new("num-vertices", ArgKind::Integer),
        Arg::block("vertex", VERTEX).many(),
    ],
)
.with("BYPOLYGON");

pub(in crate::commands) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        name: "geoadd",
        group: Group::Geo,
        since: "3.2.0",
        arity: -5,
        flags: &[Flag::Write, Flag::Denyoom],
        keys: KeySpec::one(1, &["RW", "update"]),
        acl: &[Acl::Geo],
        summary: "Adds locations to a geospatial index, or moves them.",
        complexity: "O(log(N)) for each item added, where N is the number of elements in the sorted set.",
        args: &[
            Arg::key("key"),
            Arg::one_of("condition", &[Arg::word("nx", "NX"), Arg::word("xx", "XX")])
                .maybe()
                .since("6.2.0"),
            Arg::word("change", "CH").maybe().since("6.2.0"),
            Arg::block(
                "data",
                &[
                    Arg::new("longitude", ArgKind::Double),
                    Arg::new("latitude", ArgKind::Double),
                    Arg::new("member", ArgKind::String),
                ],
            )
            .many(),
        ],

        semantics: Semantics::ReadModifyWrite,
        cells: Cells::Reach(places::reach_of_added),
        dependence: Dependence::of_zadd,
        run: places::geoadd,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "geopos",
        group: Group::Geo,
        since: "3.2.0",
        arity: -2,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::Geo],
        summary: "Returns the longitude and latitude of locations.",
        complexity: "O(N) where N is the number of members requested.",
        args: &[Arg::key("key"), Arg::new("member", ArgKind::String).many()],

        semantics: Semantics::QuorumRead,
        cells: Cells::at(Kind::SortedSet, 2, -1, 1),
        run: places::geopos,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "geodist",
        group: Group::Geo,
        since: "3.2.0",
        arity: -4,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::Geo],
        summary: "Returns the distance between two locations.",
        complexity: "O(log(N))",
        args: &[
            Arg::key("key"),
            Arg::new("member1", ArgKind::String),
            Arg::new("member2", ArgKind::String),
            Arg::one_of(
                "unit",
                &[
                    Arg::word("m", "M"),
                    Arg::word("km", "KM"),
                    Arg::word("ft", "FT"),
                    Arg::word("mi", "MI"),
                ],
            )
            .maybe(),
        ],

        semantics: Semantics::QuorumRead,
        cells: Cells::at(Kind::SortedSet, 2, 3, 1),
        run: places::geodist,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "geohash",
        group: Group::Geo,
        since: "3.2.0",
        arity: -2,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::Geo],
        summary: "Returns the geohash strings of locations.",
        complexity: "O(log(N)) for each member requested, where N is the number of elements in the sorted set.",
        args: &[Arg::key("key"), Arg::new("member", ArgKind::String).many()],

        semantics: Semantics::QuorumRead,
        cells: Cells::at(Kind::SortedSet, 2, -1, 1),
        run: places::geohash,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "geosearch",
        group: Group::Geo,
        since: "6.2.0",
        arity: -7,
        flags: &[Flag::Readonly],
        keys: KeySpec::one(1, &["RO", "access"]),
        acl: &[Acl::Geo],
        summary: "Returns the locations within a circle, a box or a polygon.",
        complexity: "O(N+log(M)) where N is the number of elements in the grid-aligned bounding box area around the shape provided as the filter and M is the number of items inside the shape",
        args: &[
            Arg::key("key"),
            Arg::one_of(
                "from",
                &[
                    Arg::new("member", ArgKind::String).with("FROMMEMBER"),
                    Arg::block(
                        "longitude_latitude",
                        &[
                            Arg::new("longitude", ArgKind::Double),
                            Arg::new("latitude", ArgKind::Double),
                        ],
                    )
                    .with("FROMLONLAT"),
                ],
            )
            .maybe(),
            Arg::one_of(
                "by",
                &[
                    POLYGON,
                    Arg::block(
                        "circle",
                        &[
                            Arg::new("radius", ArgKind::Double).with("BYRADIUS"),
                            Arg::one_of(
                                "unit",
                                &[
                                    Arg::word("m", "M"),
                                    Arg::word("km", "KM"),
                                    Arg::word("ft", "FT"),
                                    Arg::word("mi", "MI"),
                                ],
                            ),
                        ],
                    ),
                    Arg::block(
                        "box",
                        &[
                            Arg::new("width", ArgKind::Double).with("BYBOX"),
                            Arg::new("height", ArgKind::Double),
                            Arg::one_of(
                                "unit",
                                &[
                                    Arg::word("m", "M"),
                                    Arg::word("km", "KM"),
                                    Arg::word("ft", "FT"),
                                    Arg::word("mi", "MI"),
                                ],
                            ),
                        ],
                    ),
                ],
            ),
            Arg::one_of(
                "order",
                &[Arg::word("asc", "ASC"), Arg::word("desc", "DESC")],
            )
            .maybe(),
            Arg::block(
                "count",
                &[
                    Arg::new("count", ArgKind::Integer).with("COUNT"),
                    Arg::word("any", "ANY").maybe(),
                ],
            )
            .maybe(),
            Arg::word("withcoord", "WITHCOORD").maybe(),
            Arg::word("withdist", "WITHDIST").maybe(),
            Arg::word("withhash", "WITHHASH").maybe(),
        ],

        semantics: Semantics::QuorumRead,
        cells: Cells::Reach(|asking| search::reach(asking, false)),
        run: search::geosearch,
        ..CommandSpec::DEFAULT
    },
    CommandSpec {
        name: "geosearchstore",
        group: Group::Geo,
        since: "6.2.0",
        arity: -8,
        flags: &[Flag::Write, Flag::Denyoom],
        /* key 1: OW update; key 2: RO access */
        keys: KeySpec::Range {
            first: 1,
            last: 2,
            step: 1,
            usage: &["OW", "update"],
        },
        others: &["RO", "access"],
        acl: &[Acl::Geo],
        summary: "Stores the locations within a circle, a box or a polygon in another key.",
        complexity: "O(N+log(M)) where N is the number of elements in the grid-aligned bounding box area around the shape provided as the filter and M is the number of items inside the shape",
        args: &[
            Arg::key("destination"),
            Arg::key("source"),
            Arg::one_of(
                "from",
                &[
                    Arg::new("member", ArgKind::String).with("FROMMEMBER"),
                    Arg::block(
                        "longitude_latitude",
                        &[
                            Arg::new("longitude", ArgKind::Double),
                            Arg::new("latitude", ArgKind::Double),
                        ],
                    )
                    .with("FROMLONLAT"),
                ],
            )
            .maybe(),
            Arg::one_of(
                "by",
                &[
                    POLYGON,
                    Arg::block(
                        "circle",
                        &[
                            Arg::new("radius", ArgKind::Double).with("BYRADIUS"),
                            Arg::one_of(
                                "unit",
                                &[
                                    Arg::word("m", "M"),
                                    Arg::word("km", "KM"),
                                    Arg::word("ft", "FT"),
                                    Arg::word("mi", "MI"),
                                ],
                            ),
                        ],
                    ),
                    Arg::block(
                        "box",
                        &[
                            Arg::new("width", ArgKind::Double).with("BYBOX"),
                            Arg::new("height", ArgKind::Double),
                            Arg::one_of(
                                "unit",
                                &[
                                    Arg::word("m", "M"),
                                    Arg::word("km", "KM"),
                                    Arg::word("ft", "FT"),
                                    Arg::word("mi", "MI"),
                                ],
                            ),
                        ],
                    ),
                ],
            ),
            Arg::one_of(
                "order",
                &[Arg::word("asc", "ASC"), Arg::word("desc", "DESC")],
            )
            .maybe(),
            Arg::block(
                "count",
                &[
                    Arg::new("count", ArgKind::Integer).with("COUNT"),
                    Arg::word("any", "ANY").maybe(),
                ],
            )
            .maybe(),
            Arg::word("storedist", "STOREDIST").maybe(),
        ],

        semantics: Semantics::ReadModifyWrite,
        cells: Cells::Reach(|asking| search::reach(asking, true)),
        traits: &[Trait::StoresFirst],
        run: search::geosearchstore,
        ..CommandSpec::DEFAULT
    },
];
