//! Places through the dispatcher, as Redis 7.2 answers.

use crate::commands::testing::Bench;

const SYNTAX: &str = "-ERR syntax error";
const SICILY: &str = "GEOADD g 13.361389 38.115556 Palermo 15.087269 37.502669 Catania";

#[test]
fn locations_are_members_of_a_sorted_set() {
    Bench::new().check(&[
        (SICILY, ":2"),
        ("TYPE g", "+zset"),
        ("ZSCORE g Palermo", "3479099956230698"),
        ("GEODIST g Palermo Catania", "166274.1516"),
        ("GEODIST g Palermo Catania KM", "166.2742"),
        ("GEODIST g Palermo Catania mi", "103.3182"),
        ("GEODIST g Palermo Nowhere", "nil"),
        ("GEODIST nosuch a b", "nil"),
        (
            "GEODIST g a b yd",
            "-ERR unsupported unit provided. please use M, KM, FT, MI",
        ),
        ("GEODIST g a b m m", SYNTAX),
        (
            "GEOHASH g Palermo x Catania",
            "[sqc8b49rny0, nil, sqdtr74hyu0]",
        ),
        (
            "GEOPOS g Palermo x",
            "[[13.36138933897018433, 38.11555639549629859], nil]",
        ),
        ("GEOPOS nosuch x", "[nil]"),
        ("GEOPOS g", "[]"),
    ]);
}

#[test]
fn geoadd_has_options_and_limits() {
    Bench::new().check(&[
        (SICILY, ":2"),
        ("GEOADD g NX 0 0 Palermo 1 1 New", ":1"),
        ("GEOADD g XX CH 2 2 Palermo 1 1 None", ":1"),
        ("ZSCORE g None", "nil"),
        ("GEOADD g NX XX 1 1 a", SYNTAX),
        ("GEOADD g 1 1 a 2", SYNTAX),
        ("GEOADD g CH CH CH", SYNTAX),
        ("GEOADD g x 1 a", "-ERR value is not a valid float"),
        (
            "GEOADD g 181 1 a",
            "-ERR invalid longitude,latitude pair 181.000000,1.000000",
        ),
        (
            "GEOADD g inf 1 a",
            "-ERR invalid longitude,latitude pair inf,1.000000",
        ),
    ]);
}

#[test]
fn searches_by_circle_and_box() {
    Bench::new().check(&[
        (SICILY, ":2"),
        (
            "GEOADD g 12.758489 38.788135 edge1 17.241510 38.788135 edge2",
            ":2",
        ),
        (
            "GEOSEARCH g FROMLONLAT 15 37 BYRADIUS 200 km ASC",
            "[Catania, Palermo]",
        ),
        (
            "GEOSEARCH g FROMLONLAT 15 37 BYBOX 400 400 km ASC WITHDIST",
            "[[Catania, 56.4413], [Palermo, 190.4424], [edge2, 279.7403], [edge1, 279.7405]]",
        ),
        ("GEOSEARCH g FROMMEMBER Palermo BYRADIUS 0 m", "[Palermo]"),
        (
            "GEOSEARCH g FROMLONLAT 15 37 BYBOX 400 400 km COUNT 1 DESC",
            "[edge1]",
        ),
        (
            "GEOSEARCH g COUNT 2 BYBOX 400 400 km FROMLONLAT 15 37",
            "[Catania, Palermo]",
        ),
        (
            "GEOSEARCH g FROMMEMBER Palermo BYRADIUS 1 m WITHHASH WITHCOORD",
            "[[Palermo, :3479099956230698, [13.36138933897018433, 38.11555639549629859]]]",
        ),
        ("GEOSEARCH nosuch FROMMEMBER x BYRADIUS 1 m", "[]"),
    ]);
}

#[test]
fn searches_reject_missing_and_conflicting_options() {
    let one_centre = "-ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for GEOSEARCH";
    let one_shape = "-ERR exactly one of BYRADIUS and BYBOX can be specified for GEOSEARCH";
    Bench::new().check(&[
        (SICILY, ":2"),
        ("GEOSEARCH g BYRADIUS 1 m ASC WITHDIST", one_centre),
        ("GEOSEARCH g FROMLONLAT 1 1 ASC WITHDIST", one_shape),
        (
            "GEOSEARCH g FROMLONLAT 1 1 FROMMEMBER Palermo BYRADIUS 1 m",
            SYNTAX,
        ),
        (
            "GEOSEARCH g FROMLONLAT 1 1 BYBOX 1 1 m BYRADIUS 1 m",
            SYNTAX,
        ),
        (
            "GEOSEARCH g FROMMEMBER x BYRADIUS 1 m",
            "-ERR could not decode requested zset member",
        ),
        (
            "GEOSEARCH g FROMLONLAT 1 1 BYRADIUS x m",
            "-ERR need numeric radius",
        ),
        (
            "GEOSEARCH g FROMLONLAT 1 1 BYRADIUS -1 m",
            "-ERR radius cannot be negative",
        ),
        (
            "GEOSEARCH g FROMLONLAT 1 1 BYBOX 1 -1 m",
            "-ERR height or width cannot be negative",
        ),
        (
            "GEOSEARCH g FROMLONLAT 1 1 BYRADIUS 1 m COUNT 0",
            "-ERR COUNT must be > 0",
        ),
        (
            "GEOSEARCH g FROMLONLAT 1 1 BYRADIUS 1 m ANY",
            "-ERR the ANY argument requires COUNT argument",
        ),
        ("GEOSEARCH g FROMLONLAT 1 1 BYRADIUS 1 m STOREDIST", SYNTAX),
    ]);
}

#[test]
fn georadius_searches_by_radius() {
    Bench::new().check(&[
        (SICILY, ":2"),
        ("GEORADIUS g 15 37 200 km ASC", "[Catania, Palermo]"),
        (
            "GEORADIUS_RO g 15 37 200 km WITHDIST COUNT 1",
            "[[Catania, 56.4413]]",
        ),
        ("GEORADIUSBYMEMBER g Palermo 100 km", "[Palermo]"),
        ("GEORADIUSBYMEMBER_RO nosuch x 100 km", "[]"),
        ("GEORADIUSBYMEMBER nosuch x -1 yd", "[]"),
        ("GEORADIUSBYMEMBER nosuch x -1 yd STORE to", ":0"),
        (
            "GEORADIUSBYMEMBER g x 1 km",
            "-ERR could not decode requested zset member",
        ),
        ("GEORADIUS g 15 37 200 km NEAR", SYNTAX),
    ]);
}

#[test]
fn georadius_stores_its_results() {
    let shows = "-ERR STORE option in GEORADIUS is not compatible with WITHDIST, WITHHASH and \
                 WITHCOORD options";
    Bench::new().check(&[
        (SICILY, ":2"),
        ("GEORADIUS g 15 37 100 km STORE to", ":1"),
        ("ZRANGE to 0 -1 WITHSCORES", "[Catania, 3479447370796909]"),
        (
            "GEORADIUSBYMEMBER g Catania 300 km storedist to COUNT 1",
            ":1",
        ),
        ("ZRANGE to 0 -1 WITHSCORES", "[Catania, 0]"),
        // The last one counts.
        ("GEORADIUS g 15 37 200 km STOREDIST a STORE b", ":2"),
        ("EXISTS a", ":0"),
        ("ZSCORE b Palermo", "3479099956230698"),
        ("GEORADIUS g 15 37 200 km STORE g", ":2"),
        ("GEORADIUS nosuch 15 37 200 km STORE to", ":0"),
        ("EXISTS to", ":0"),
        ("GEORADIUS g 15 37 200 km STORE to WITHDIST", shows),
        ("GEORADIUS g 15 37 200 km STORE", SYNTAX),
        ("GEORADIUS_RO g 15 37 200 km STORE to", SYNTAX),
        ("GEORADIUSBYMEMBER_RO g Palermo 200 km STOREDIST to", SYNTAX),
        (
            "COMMAND GETKEYS GEORADIUS g 15 37 200 km STOREDIST a STORE b",
            "[g, b, a]",
        ),
        ("COMMAND GETKEYS GEORADIUS g 15 37 200 km STORE", "[g]"),
        (
            "COMMAND GETKEYS GEORADIUSBYMEMBER g STORE 200 km STORE to",
            "[g, to]",
        ),
        ("COMMAND GETKEYS GEORADIUS_RO g 15 37 200 km STORE a", "[g]"),
        (
            "COMMAND GETKEYSANDFLAGS GEORADIUS g 15 37 200 km STORE a",
            "[[g, [+RO, +access]], [a, [+OW, +update]]]",
        ),
    ]);
}

#[test]
fn results_are_stored_as_places_or_distances() {
    Bench::new().check(&[
        (SICILY, ":2"),
        ("GEOSEARCHSTORE to g FROMLONLAT 15 37 BYRADIUS 100 km", ":1"),
        ("ZRANGE to 0 -1 WITHSCORES", "[Catania, 3479447370796909]"),
        (
            "GEOSEARCHSTORE to g FROMMEMBER Catania BYRADIUS 300 km STOREDIST ASC COUNT 1",
            ":1",
        ),
        ("ZRANGE to 0 -1 WITHSCORES", "[Catania, 0]"),
        (
            "GEOSEARCHSTORE to nosuch FROMLONLAT 15 37 BYRADIUS 100 km",
            ":0",
        ),
        ("EXISTS to", ":0"),
        (
            "GEOSEARCHSTORE to g FROMLONLAT 15 37 BYRADIUS 100 km WITHDIST",
            "-ERR GEOSEARCHSTORE is not compatible with WITHDIST, WITHHASH and WITHCOORD options",
        ),
    ]);
}
