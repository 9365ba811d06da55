//! Tests the typed methods of redis-rs for each data type.

use std::collections::BTreeMap;

use redis::geo::{RadiusOptions, RadiusOrder, Unit};
use redis::{AsyncTypedCommands, Connection, Direction, TypedCommands};

use super::{Node, PROTOCOLS, connect};

/// Runs `body` with a blocking connection for each protocol.
fn with_both(body: impl Fn(&mut Connection)) {
    let node = Node::start();
    for protocol in PROTOCOLS {
        let mut connection = node.client(protocol).unwrap().get_connection().unwrap();
        redis::cmd("FLUSHALL").exec(&mut connection).unwrap();
        body(&mut connection);
    }
}

fn sorted(found: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut found: Vec<String> = found.into_iter().collect();
    found.sort();
    found
}

#[test]
fn hashes() {
    with_both(|r| {
        assert_eq!(r.hset("h", "name", "ann").unwrap(), 1);
        r.hset_multiple("h", &[("name", "bob"), ("age", "41")])
            .unwrap();
        let all: BTreeMap<String, String> = r.hgetall("h").unwrap().into_iter().collect();
        let wanted = [("age", "41"), ("name", "bob")].map(|(f, v)| (f.to_owned(), v.to_owned()));
        assert_eq!(all, BTreeMap::from(wanted));
        assert!(r.hgetall("none").unwrap().is_empty());
        assert_eq!(r.hget("h", "none").unwrap(), None);
        assert_eq!(r.hincr("h", "age", 1).ok(), Some(42.0));
        assert_eq!(r.hincr("h", "age", 0.5).ok(), Some(42.5));
        assert!(!r.hset_nx("h", "name", "x").unwrap());
        assert!(r.hexists("h", "age").unwrap());
        assert_eq!(r.hdel("h", &["age", "none"]).unwrap(), 1);
        assert_eq!(r.hkeys("h").unwrap(), ["name"]);
        assert!(r.get("h").unwrap_err().to_string().contains("WRONGTYPE"));
    });
}

#[test]
fn a_scan_of_a_hash_gives_each_field_once() {
    with_both(|r| {
        let wanted: Vec<(String, usize)> = (0..700).map(|n| (format!("f{n:03}"), n)).collect();
        r.hset_multiple("h", &wanted).unwrap();
        let found = r.hscan::<_, (String, usize)>("h").unwrap();
        let mut found: Vec<_> = found.collect::<Result<_, _>>().unwrap();
        found.sort();
        assert_eq!(found, wanted);
    });
}

#[test]
fn sets() {
    with_both(|r| {
        assert_eq!(r.sadd("{s}1", &["a", "b", "c"]).unwrap(), 3);
        assert_eq!(r.sadd("{s}2", &["b", "c", "d"]).unwrap(), 3);
        assert_eq!(sorted(r.smembers("{s}1").unwrap()), ["a", "b", "c"]);
        assert!(r.sismember("{s}1", "a").unwrap());
        assert_eq!(sorted(r.sinter(&["{s}1", "{s}2"]).unwrap()), ["b", "c"]);
        assert_eq!(sorted(r.sdiff(&["{s}1", "{s}2"]).unwrap()), ["a"]);
        assert!(r.smove("{s}1", "{s}2", "a").unwrap());
        assert_eq!(r.srem("{s}1", &["b", "none"]).unwrap(), 1);
        let drawn: [Option<String>; 2] = [(); 2].map(|()| r.spop("{s}1").unwrap());
        assert_eq!(drawn, [Some("c".to_owned()), None]);
        assert_eq!(r.scard("{s}2").unwrap(), 4);
    });
}

#[test]
fn sorted_sets() {
    with_both(|r| {
        let pair = |name: &str, score: f64| (name.to_owned(), score);
        let members = [(10.0, "ann"), (20.5, "bob"), (30.0, "cleo")];
        assert_eq!(r.zadd_multiple("z", &members).unwrap(), 3);
        assert_eq!(r.zadd("z", "ann", 11).unwrap(), 0);
        assert_eq!(r.zincr("z", "ann", 1.5).ok(), Some(12.5));
        assert_eq!(r.zrange("z", 0, -1).unwrap(), ["ann", "bob", "cleo"]);
        let scores = r.zrange_withscores("z", 0, 1).unwrap();
        assert_eq!(scores, [pair("ann", 12.5), pair("bob", 20.5)]);
        let over = r.zrangebyscore("z", "(12.5", "+inf").unwrap();
        assert_eq!(over, ["bob", "cleo"]);
        assert_eq!(r.zscore("z", "bob").unwrap(), Some(20.5));
        assert_eq!(r.zscore("z", "none").unwrap(), None);
        assert_eq!(r.zrank("z", "cleo").unwrap(), Some(2));
        assert_eq!(r.zcount("z", 12, 21).unwrap(), 2);
        let first = r.bzpopmin("z", 1.0).unwrap();
        assert_eq!(first, Some(("z".to_owned(), "ann".to_owned(), 12.5)));
        assert_eq!(r.zrem("z", &["bob", "none"]).unwrap(), 1);
    });
}

#[test]
fn lists() {
    with_both(|r| {
        assert_eq!(r.rpush("{l}1", &["b", "c", "d"]).unwrap(), 3);
        assert_eq!(r.lpush("{l}1", "a").unwrap(), 4);
        assert_eq!(r.linsert_after("{l}1", "a", "b").unwrap(), 5);
        assert_eq!(r.lrange("{l}1", 0, -1).unwrap(), ["a", "b", "b", "c", "d"]);
        assert_eq!(r.lindex("{l}1", 9).unwrap(), None);
        let moved = r.lmove("{l}1", "{l}2", Direction::Left, Direction::Right);
        assert_eq!(moved.unwrap(), "a");
        assert_eq!(r.lrem("{l}1", 0, "b").unwrap(), 2);
        let popped: Vec<String> = r.lpop("{l}1", std::num::NonZeroUsize::new(5)).unwrap();
        assert_eq!(popped, ["c", "d"]);
        assert_eq!(r.blpop("{l}1", 0.05).unwrap(), None);
        let there = r.blpop(&["{l}1", "{l}2"], 1.0).unwrap();
        assert_eq!(there, Some(["{l}2".to_owned(), "a".to_owned()]));
    });
}

#[tokio::test]
async fn a_blocked_client_receives_a_pushed_element() {
    let node = Node::start();
    for protocol in PROTOCOLS {
        let client = node.client(protocol).unwrap();
        let mut waiting = connect(&client).await;
        let mut other = connect(&client).await;
        let (got, pushed) = tokio::join!(waiting.blpop("queue", 50.0), async {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            other.rpush("queue", "a").await
        });
        assert_eq!(pushed.unwrap(), 1);
        assert_eq!(got.unwrap(), Some(["queue".to_owned(), "a".to_owned()]));
        let moving = waiting.blmove("queue", "done", Direction::Left, Direction::Right, 50.0);
        let (got, pushed) = tokio::join!(moving, async {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            other.rpush("queue", "b").await
        });
        assert_eq!(pushed.unwrap(), 1);
        assert_eq!(got.unwrap().as_deref(), Some("b"));
    }
}

#[test]
fn places_hyperloglogs_and_bitmaps() {
    with_both(|r| {
        let places = [
            ("13.361389", "38.115556", "Palermo"),
            ("15.087269", "37.502669", "Catania"),
        ];
        assert_eq!(r.geo_add("g", &places).unwrap(), 2);
        let apart = r.geo_dist("g", "Palermo", "Catania", Unit::Kilometers);
        assert_eq!(apart.unwrap(), Some(166.2742));
        assert_eq!(r.geo_hash("g", "Palermo").unwrap(), ["sqc8b49rny0"]);
        let place = r.geo_pos("g", &["Palermo", "none"]).unwrap();
        assert!((place[0].as_ref().unwrap().longitude - 13.361_389).abs() < 1e-5);
        assert!(place[1].is_none());
        let options = RadiusOptions::default().with_dist().order(RadiusOrder::Asc);
        let near = r.geo_radius("g", 15.0, 37.0, 200.0, Unit::Kilometers, options);
        let near = near.unwrap().into_iter().map(|one| (one.name, one.dist));
        let wanted = [("Catania", 56.4413), ("Palermo", 190.4424)];
        let wanted = wanted.map(|(name, far)| (name.to_owned(), Some(far)));
        assert_eq!(near.collect::<Vec<_>>(), wanted);
        assert!(r.pfadd("{p}1", &["a", "b", "c"]).unwrap());
        assert!(r.pfadd("{p}2", &["c", "d"]).unwrap());
        r.pfmerge("{p}3", &["{p}1", "{p}2"]).unwrap();
        assert_eq!(r.pfcount("{p}3").unwrap(), 4);
        assert!(!r.setbit("{b}1", 700, true).unwrap());
        assert!(r.getbit("{b}1", 700).unwrap());
        assert_eq!(r.bitcount("{b}1").unwrap(), 1);
        assert_eq!(r.bit_and("{b}2", &["{b}1", "{b}3"]).unwrap(), 88);
    });
}
