//! Shards 0 and 1 have the slots, and shard 2 has none.

use super::*;

fn id(shard: u8) -> NodeId {
    NodeId::parse(&[b'0' + shard; 40]).unwrap()
}

fn layout(own: u8) -> Layout {
    let master = |shard: u8| ShardMaster {
        shard: id(shard),
        address: ("host".into(), shard.into()),
        slots: if shard < 2 { SLOTS / 2 } else { 0 },
        is_first: shard == 0,
        is_suspected: false,
    };
    Layout { own: id(own), masters: (0..3).map(master).collect() }
}

fn image(root: u8, count: u64) -> Image {
    Image { root: Some(id(root)), stamp: [0, 0, count], ..Image::default() }
}

/// `answers` are those of the shards with slots. Asking the other one panics.
fn round(own: u8, image: &Image, answers: [Option<Image>; 2]) -> Round {
    layout(own).round(image, true, |master| {
        answers[usize::from(master.address.1)]
            .clone()
            .map_or(Answer::Failed, |it| Answer::Image(it.into()))
    })
}

#[test]
fn the_first_shard_becomes_the_root_when_all_have_answered() {
    let (new, libraries) =
        (Image::default(), BTreeMap::from([(b"name".to_vec(), b"co\nde".to_vec())]));
    let other = Image { libraries: libraries.clone(), ..new.clone() };
    assert!(round(0, &new, [None, None]).founding.is_none());
    assert!(round(1, &new, [Some(new.clone()), None]).founding.is_none());
    assert!(round(0, &new, [None, Some(image(1, 1))]).founding.is_none());
    let mut first = round(0, &new, [None, Some(other)]).founding.unwrap();
    assert_eq!((first.root, &first.libraries), (Some(id(0)), &libraries));
    first.users.insert(b"default".into(), b"on".into());
    assert!(Image::parse(&first.to_line()) == Ok(first));
}

#[test]
fn a_lost_root_is_replaced_from_the_newest_image() {
    let behind = round(0, &image(9, 4), [None, Some(image(9, 5))]);
    assert!(behind.founding.is_none() && behind.newer == Some(image(9, 5).into()));
    assert!(round(0, &image(9, 5), [None, Some(image(9, 5))]).founding == Some(image(0, 5)));
}

#[test]
fn another_clusters_image_is_outranked() {
    assert!(round(2, &image(9, 100), [Some(image(0, 1)), None]).newer == Some(image(0, 1).into()));
    assert!(round(0, &image(0, 1), [None, Some(image(9, 100))]).newer.is_none());
}

#[test]
fn only_a_shard_with_slots_and_an_image_serves_without_the_root() {
    assert!(round(1, &image(0, 1), [None, None]).confirms);
    assert!(!round(1, &Image::default(), [None, None]).confirms);
    assert!(!round(2, &image(0, 1), [None, Some(image(0, 1))]).confirms);
}

#[test]
fn a_change_waits_for_shards_with_slots_and_for_the_leases_of_others() {
    let (root, empty, version) = (Shards::default(), Shards::default(), image(0, 2).version());
    let lacking = |age_ms| root.lacking(&layout(0), version, age_ms).len();
    empty.confirm(&layout(2), MonoMs(0));
    assert!(empty.is_current(MonoMs(1)) && !empty.is_current(MonoMs(LEASE_MS)));
    for (reported, expected) in
        [(image(0, 1), [2, 1]), (image(9, 3), [2, 1]), (image(0, 2), [1, 0])]
    {
        root.take_report(&layout(0), id(1), reported.version());
        assert_eq!([LEASE_MS, LEASE_MS + 1].map(lacking), expected);
    }
}

#[test]
fn a_full_sync_that_brings_an_older_image_ends_the_lease() {
    for (new, stays) in [(image(0, 3), true), (image(0, 1), false), (Image::default(), false)] {
        let shards = Shards::default();
        shards.confirm(&layout(2), MonoMs(0));
        shards.note_replacement(image(0, 2).version(), new.version());
        assert_eq!(shards.is_current(MonoMs(1)), stays);
    }
}
