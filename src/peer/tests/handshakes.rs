//! Handshakes: frozen messages, admission rules, and attacks that must fail.

use proptest::prelude::*;

use super::{CLUSTER, HLC, SECRET, accepting, dialing, named, nonce, with_secret};
use crate::peer::*;
use crate::types::{Actor, ClusterId, NodeId};

const MESSAGES: &str = include_str!("../../../tests/fixtures/peer_v1_handshake.hex");
const DIALER_NONCE: Nonce = nonce(0xd1);
const ACCEPTOR_NONCE: Nonce = nonce(0xac);

fn run_handshake(
    dialer: Local,
    acceptor: &Local,
    class: Class,
) -> Result<(Established, Established), HandshakeRefusal> {
    let dialer = Dialer::new(dialer, class, 3, DIALER_NONCE);
    let acceptor = Acceptor::greeted(acceptor, dialer.hello(), ACCEPTOR_NONCE, true)?;
    let (at_dialer, proof) = dialer.welcomed(acceptor.welcome())?;
    Ok((at_dialer, acceptor.proved(&proof)?))
}

fn greeted(hello: &[u8; HELLO_BYTES]) -> Result<Acceptor, HandshakeRefusal> {
    Acceptor::greeted(&accepting(), hello, ACCEPTOR_NONCE, true)
}

#[test]
fn the_messages_are_frozen() {
    let dialer = Dialer::new(dialing(), Class::Stream, 3, DIALER_NONCE);
    assert_eq!(dialer.hello()[..], named(MESSAGES, "hello"));
    let acceptor = greeted(dialer.hello()).expect("it is good");
    assert_eq!(acceptor.welcome()[..], named(MESSAGES, "welcome"));
    let (_, proof) = dialer.welcomed(acceptor.welcome()).expect("it is good");
    assert_eq!(proof[..], named(MESSAGES, "proof"));
}

#[test]
fn each_side_learns_who_the_other_is() {
    let (at_dialer, at_acceptor) =
        run_handshake(dialing(), &accepting(), Class::Bulk).expect("both are good");
    let expected = Established {
        peer: accepting().node,
        actor: accepting().actor,
        version: 1,
        class: Class::Bulk,
        worker: 3,
        peer_hlc: HLC.next(),
        cluster: CLUSTER,
        peer_belongs: true,
    };
    assert_eq!(at_dialer, expected);
    let expected = Established {
        peer: dialing().node,
        actor: dialing().actor,
        peer_hlc: HLC,
        ..expected
    };
    assert_eq!(at_acceptor, expected);
}

#[test]
fn a_wrong_secret_is_rejected() {
    for wrong in [&b"correct horsf"[..], b"", b"correct horse "] {
        let stranger = with_secret(dialing(), wrong, None);
        let refused = run_handshake(stranger, &accepting(), Class::Stream);
        assert_eq!(refused, Err(HandshakeRefusal::WrongSecret));
    }
}

#[test]
fn an_acceptor_without_the_secret_gets_no_proof() {
    let dialer = Dialer::new(dialing(), Class::Stream, 3, DIALER_NONCE);
    // The impostor knows everything but the secret, and signs a welcome with a different one.
    let other = Dialer::new(
        with_secret(dialing(), b"theirs", None),
        Class::Stream,
        3,
        DIALER_NONCE,
    );
    let impostor = with_secret(accepting(), b"theirs", None);
    let acceptor =
        Acceptor::greeted(&impostor, other.hello(), ACCEPTOR_NONCE, true).expect("its own secret");
    let refused = dialer.welcomed(acceptor.welcome());
    assert_eq!(refused, Err(HandshakeRefusal::WrongSecret));
}

#[test]
fn a_secret_is_rotated_without_a_refusal() {
    let stages: [(&[u8], Option<&[u8]>); 4] = [
        (b"old", None),
        (b"old", Some(b"new")),
        (b"new", Some(b"old")),
        (b"new", None),
    ];
    // Nodes are at one stage or the next, never further apart.
    for pair in stages.windows(2) {
        for (dialer, acceptor) in [(pair[0], pair[1]), (pair[1], pair[0])] {
            let dialer = with_secret(dialing(), dialer.0, dialer.1);
            let acceptor = with_secret(accepting(), acceptor.0, acceptor.1);
            assert!(run_handshake(dialer, &acceptor, Class::Stream).is_ok());
        }
    }
    // Skipping stages breaks the procedure, and the handshake fails.
    let late = with_secret(dialing(), b"old", None);
    let early = with_secret(accepting(), b"new", None);
    assert_eq!(
        run_handshake(late, &early, Class::Stream),
        Err(HandshakeRefusal::WrongSecret)
    );
}

#[test]
fn a_node_of_another_cluster_is_refused_by_either_side() {
    let other = ClusterId(9);
    let foreign = Local {
        cluster: Some(other),
        ..dialing()
    };
    let refused = run_handshake(foreign, &accepting(), Class::Stream);
    let node = dialing().node;
    let error = HandshakeRefusal::OtherCluster {
        node,
        cluster: other,
    };
    assert_eq!(refused, Err(error));
}

#[test]
fn only_a_new_founder_without_a_peer_secret_believes_a_member_that_it_cannot_verify() {
    let other = ClusterId(9);
    let refusal = |secret: &str, is_new, class| {
        let mut config = crate::config::Config::default();
        config.peer.secret = secret.to_owned();
        let mut secrets = Secrets::of(&config, None, || Some(vec!["outdated".to_owned()]));
        if is_new {
            secrets.mark_new();
        }
        let member = Local {
            cluster: Some(other),
            ..dialing()
        };
        let dialer = Dialer::new(member, class, dial::MEMBER, DIALER_NONCE);
        let founder = Local {
            secrets,
            ..accepting()
        };
        Acceptor::greeted(&founder, dialer.hello(), ACCEPTOR_NONCE, true).unwrap_err()
    };
    assert_eq!(
        refusal("", true, Class::Control),
        HandshakeRefusal::Displaced(other)
    );
    for (secret, is_new, class) in [
        ("", false, Class::Control),
        ("another", true, Class::Control),
        ("", true, Class::Bulk),
    ] {
        assert_eq!(
            refusal(secret, is_new, class),
            HandshakeRefusal::WrongSecret
        );
    }
}

#[test]
fn a_node_without_a_cluster_may_ask_to_join_and_no_more() {
    let outside = |local| Local {
        cluster: None,
        ..local
    };
    let (at_dialer, at_acceptor) =
        run_handshake(outside(dialing()), &accepting(), Class::Control).expect("it asks to join");
    assert_eq!((at_dialer.cluster, at_dialer.peer_belongs), (CLUSTER, true));
    assert_eq!(
        (at_acceptor.cluster, at_acceptor.peer_belongs),
        (CLUSTER, false)
    );
    // A member may dial a node that is waiting to join.
    assert!(run_handshake(dialing(), &outside(accepting()), Class::Control).is_ok());
    let node = dialing().node;
    let class = Class::Stream;
    assert_eq!(
        run_handshake(outside(dialing()), &accepting(), class),
        Err(HandshakeRefusal::Outsider { node, class })
    );
    assert_eq!(
        run_handshake(outside(dialing()), &outside(accepting()), Class::Control),
        Err(HandshakeRefusal::NoCluster(node))
    );
}

#[test]
fn another_process_with_the_same_node_id_is_rejected() {
    let refused = run_handshake(accepting(), &accepting(), Class::Stream);
    assert_eq!(refused, Err(HandshakeRefusal::SameNode(accepting().node)));
}

/// Regression test: a node that was its own seed dialled itself before joining. It read that hello afterwards, under a
/// new actor, and warned about a copied data directory.
#[test]
fn a_node_recognizes_its_own_hello_after_its_actor_changes() {
    let before = Local {
        actor: Actor(0),
        cluster: None,
        ..accepting()
    };
    let own = Nonce {
        process: ACCEPTOR_NONCE.process,
        random: [1; 16],
    };
    let dialer = Dialer::new(before, Class::Control, 0, own);
    let refused = greeted(dialer.hello()).map(|_| ());
    assert_eq!(refused, Err(HandshakeRefusal::Oneself));
}

#[test]
fn a_replayed_handshake_is_rejected() {
    let dialer = Dialer::new(dialing(), Class::Stream, 3, DIALER_NONCE);
    let hello = *dialer.hello();
    let acceptor = greeted(&hello).expect("it is good");
    let welcome = *acceptor.welcome();
    let (_, proof) = dialer.welcomed(&welcome).expect("it is good");
    // Replay to the acceptor: it accepts the hello, but rejects the stale proof.
    let again =
        Acceptor::greeted(&accepting(), &hello, nonce(7), true).expect("a hello may be old");
    assert_eq!(again.proved(&proof), Err(HandshakeRefusal::WrongSecret));
    // Replay to the dialer: the welcome belongs to a different hello.
    let anew = Dialer::new(dialing(), Class::Stream, 3, nonce(8));
    assert_eq!(anew.welcomed(&welcome), Err(HandshakeRefusal::WrongSecret));
    // Control: with the same nonces, the recorded proof is valid.
    let same = greeted(&hello).expect("it is good");
    assert!(same.proved(&proof).is_ok());
}

#[test]
fn reflected_messages_are_rejected() {
    // A node dials an attacker, who plays its own messages back to it on a second connection.
    let victim = accepting();
    let dialing_out = Dialer::new(victim.clone(), Class::Stream, 0, nonce(1));
    let again = Nonce {
        random: [2; 16],
        ..nonce(1)
    };
    let reflected = Acceptor::greeted(&victim, dialing_out.hello(), again, true);
    assert_eq!(reflected.map(|_| ()), Err(HandshakeRefusal::Oneself));
    // Even with different node IDs, a tag for one role is invalid for another.
    let dialer = Dialer::new(dialing(), Class::Stream, 3, DIALER_NONCE);
    let acceptor = greeted(dialer.hello()).expect("it is good");
    let welcome = *acceptor.welcome();
    let hello = *dialer.hello();
    for (message, end) in [(&hello[..], HELLO_BYTES), (&welcome[..], WELCOME_BYTES)] {
        let tag: [u8; PROOF_BYTES] = message[end - PROOF_BYTES..].try_into().expect("32 bytes");
        let acceptor = greeted(&hello).expect("it is good");
        assert_eq!(acceptor.proved(&tag), Err(HandshakeRefusal::WrongSecret));
    }
}

#[test]
fn no_bit_of_any_message_can_be_changed() {
    let dialer = || Dialer::new(dialing(), Class::Stream, 3, DIALER_NONCE);
    let hello = *dialer().hello();
    let welcome = *greeted(&hello).expect("it is good").welcome();
    let (_, proof) = dialer().welcomed(&welcome).expect("it is good");
    for bit in 0..HELLO_BYTES * 8 {
        let mut changed = hello;
        changed[bit / 8] ^= 1 << (bit % 8);
        let expected = if bit < 64 {
            HandshakeRefusal::Stranger
        } else {
            HandshakeRefusal::WrongSecret
        };
        assert_eq!(greeted(&changed).map(|_| ()), Err(expected), "bit {bit}");
    }
    for bit in 0..WELCOME_BYTES * 8 {
        let mut changed = welcome;
        changed[bit / 8] ^= 1 << (bit % 8);
        let refused = dialer().welcomed(&changed).map(|_| ());
        assert_eq!(refused, Err(HandshakeRefusal::WrongSecret), "bit {bit}");
    }
    for bit in 0..PROOF_BYTES * 8 {
        let mut changed = proof;
        changed[bit / 8] ^= 1 << (bit % 8);
        let acceptor = greeted(&hello).expect("it is good");
        assert_eq!(
            acceptor.proved(&changed),
            Err(HandshakeRefusal::WrongSecret)
        );
    }
}

#[test]
fn other_protocols_are_detected_by_their_prefix() {
    assert!(hello_may_follow(b""));
    assert!(hello_may_follow(b"dyn"));
    assert!(hello_may_follow(&named(MESSAGES, "hello")));
    for stranger in [&b"G"[..], b"*", b"\x16\x03\x01", b"dynpeer2"] {
        assert!(!hello_may_follow(stranger));
    }
}

#[test]
fn an_unknown_class_is_rejected_with_its_number() {
    let mut hello = *Dialer::new(dialing(), Class::Stream, 3, DIALER_NONCE).hello();
    hello[10] = 77;
    seal(&mut hello);
    let refused = greeted(&hello).map(|_| ());
    assert_eq!(refused, Err(HandshakeRefusal::UnknownClass(77)));
}

/// Recomputes the tag after the fields were changed.
fn seal(hello: &mut [u8; HELLO_BYTES]) {
    use crate::peer::secret::Role;
    let (fields, tag) = hello.split_at_mut(HELLO_BYTES - PROOF_BYTES);
    tag.copy_from_slice(&Secrets::new(SECRET, None).prove(Role::Hello, &[fields]));
}

#[test]
fn without_a_secret_each_key_admits_only_its_callers() {
    use crate::peer::Membership;
    let key = [[1; 16], [2; 16]];
    let admits = |has_older, caller: &[u8], cluster, may_guess| {
        let mut acceptor = accepting();
        let (membership, hashes) = (Membership { key, has_older }, || Some(vec!["hash".into()]));
        acceptor.secrets = Secrets::of(&crate::config::Config::default(), Some(membership), hashes);
        let mut caller = with_secret(dialing(), caller, None);
        caller.cluster = cluster;
        let hello = *Dialer::new(caller, Class::Control, 0, DIALER_NONCE).hello();
        Acceptor::greeted(&acceptor, &hello, ACCEPTOR_NONCE, may_guess).is_ok()
    };
    for has_older in [None, Some(false), Some(true)] {
        assert!(admits(has_older, key.as_flattened(), Some(CLUSTER), false));
        assert!(admits(has_older, b"hash", None, true));
        assert!(!admits(has_older, b"hash", None, false));
        assert!(!admits(has_older, b"", None, true));
        let is_upgrading = has_older == Some(true);
        assert_eq!(admits(has_older, b"", Some(CLUSTER), true), is_upgrading);
    }
}

#[test]
fn secrets_are_not_shown() {
    let shown = format!("{:?}", with_secret(dialing(), b"hunter2", Some(b"hunter3")));
    assert!(!shown.contains("hunter"), "{shown}");
    assert!(shown.contains("Secrets(2 hidden)"));
}

proptest! {
    #[test]
    fn arbitrary_bytes_never_panic(fields in any::<[u8; 32]>(), more in any::<[u8; 31]>(), rest in any::<[u8; 31]>()) {
        let mut hello = [0; HELLO_BYTES];
        let all = fields.iter().chain(&more).chain(&rest);
        hello.iter_mut().zip(all).for_each(|(to, from)| *to = *from);
        prop_assert!(greeted(&hello).is_err());
        // With the magic prefix and a valid tag, the input reaches the field parser.
        hello[..8].copy_from_slice(b"dynpeer1");
        seal(&mut hello);
        if let Ok(acceptor) = greeted(&hello) {
            prop_assert!(acceptor.proved(&fields).is_err());
        }
    }

    #[test]
    fn any_node_with_the_secret_gets_in(node in any::<u128>(), worker in any::<u16>(), nonces in any::<[u8; 2]>()) {
        prop_assume!(NodeId(node) != accepting().node);
        let local = Local { node: NodeId(node), ..dialing() };
        let dialer = Dialer::new(local, Class::Control, worker, nonce(nonces[0]));
        let acceptor = Acceptor::greeted(&accepting(), dialer.hello(), nonce(nonces[1]), true).expect("good");
        let (_, proof) = dialer.welcomed(acceptor.welcome()).expect("good");
        let established = acceptor.proved(&proof).expect("good");
        prop_assert_eq!((established.peer, established.worker), (NodeId(node), worker));
    }
}
