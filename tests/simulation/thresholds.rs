//! Lowered thresholds: the mechanism, and scripts for the faults that it has found.

use dynamo::sim::{Lowered, Threshold, script};

#[test]
fn a_seed_prints_what_replays_its_thresholds() {
    let drawn: Vec<_> = (0..100).map(Lowered::draw).collect();
    for lowered in &drawn {
        assert_eq!(lowered.to_string().parse().as_ref(), Ok(lowered));
    }
    assert!(drawn.contains(&Lowered::default()));
    for threshold in Threshold::ALL
        .iter()
        .filter(|it| !it.low_values().is_empty())
    {
        let name = format!(",{threshold:?}=");
        assert!(drawn.iter().any(|it| format!(",{it}").contains(&name)));
    }
    for text in ["PageKeys", "PageKeys=few", "Unknown=1"] {
        assert!(text.parse::<Lowered>().is_err());
    }
}

#[test]
fn a_small_run_crosses_a_threshold_only_if_it_is_lowered() {
    for (text, crosses) in [
        ("PackedListCells=2", true),
        ("PackedListCells=3", false),
        ("", false),
    ] {
        let ((), crossed) = text.parse::<Lowered>().unwrap().apply(|| {
            // A nested run leaves the outer one's values in place.
            Lowered::default().apply(|| ());
            script(3, async |cluster| {
                cluster.ask(0, "RPUSH list a b c").await;
            });
        });
        assert_eq!(
            crossed.contains(&Threshold::PackedListCells),
            crosses,
            "{text}"
        );
    }
}
