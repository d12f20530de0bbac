//! The layers of a filter, its header, and what it refuses.

use super::*;

fn filled(settings: Settings, count: u32) -> Bloom {
    let mut filter = Bloom::new(settings, &mut |_| true).unwrap();
    (0..count).for_each(|item| _ = filter.add(&item.to_le_bytes(), &mut |_| true).unwrap());
    filter
}

#[test]
fn it_forgets_nothing_and_keeps_its_error_rate_as_it_grows() {
    let filter = filled(Settings { capacity: 20_000, ..Settings::default() }, 200_000);
    assert_eq!(Vec::from_iter(filter.layers().iter().map(|it| it.shape.probes)), [8, 9, 10, 11]);
    assert!((0..200_000u32).all(|item| filter.contains(&item.to_le_bytes())));
    let false_positives =
        (200_000..300_000u32).filter(|item| filter.contains(&item.to_le_bytes())).count();
    assert!((500..1100).contains(&false_positives), "{false_positives}");
}

#[test]
fn a_refused_item_changes_nothing() {
    for (scales, refusal) in [(false, Refusal::Full), (true, Refusal::NoMemory)] {
        let mut filter =
            filled(Settings { capacity: 3, error: 1e-6, scales, ..Settings::default() }, 3);
        let before = filter.clone();
        assert_eq!(filter.add(b"more", &mut |_| false), Err(refusal));
        assert_eq!(filter.add(&0u32.to_le_bytes(), &mut |_| false), Ok(false));
        assert!(filter == before);
    }
    let huge = Settings { capacity: CAPACITY_MAX, error: 1e-300, ..Settings::default() };
    assert_eq!(
        Bloom::new(huge, &mut |_| panic!("it is refused first")).err(),
        Some(Refusal::TooLarge)
    );
}

#[test]
fn a_filter_that_grows_by_one_ends_with_an_error() {
    let mut filter = filled(Settings { capacity: 1, growth: 1, error: 1e-300, scales: true }, 0);
    let refusal =
        (0..9999u32).find_map(|item| filter.add(&item.to_le_bytes(), &mut |_| true).err());
    assert_eq!(refusal, Some(Refusal::TooLarge));
    assert!(Bloom::from_header(&filter.header(), &mut |_| true).unwrap().is_some());
}

#[test]
fn chunks_make_the_same_filter_and_a_clone_keeps_its_bits() {
    let mut filter = filled(Settings { capacity: 60_000, ..Settings::default() }, 70_000);
    let clone = filter.clone();
    let mut copy = Bloom::from_header(&filter.header(), &mut |_| true).unwrap().unwrap();
    let mut at = 0;
    while let chunk @ [_, ..] = &filter.chunk(at, 50_000)[..] {
        assert!(copy.load_chunk(at, chunk));
        at += chunk.len();
    }
    assert!(
        !copy.load_chunk(at, b"x") && !copy.load_chunk(filter.layers()[0].shape.bytes() - 1, b"xx")
    );
    assert_eq!(filter.add(b"later", &mut |_| true), Ok(true));
    assert!(copy == clone && copy != filter && !clone.contains(b"later"));
}

#[test]
fn a_damaged_header_is_refused_or_gives_a_usable_filter() {
    let header = filled(Settings::default(), 150).header();
    assert!(
        (0..header.len())
            .all(|len| matches!(Bloom::from_header(&header[..len], &mut |_| true), Ok(None)))
    );
    for (at, byte) in (0..header.len()).flat_map(|at| [(at, 0), (at, 0xff)]) {
        let mut damaged = header.clone();
        damaged[at] = byte;
        if let Ok(Some(mut filter)) = Bloom::from_header(&damaged, &mut |bytes| bytes < 1 << 20) {
            assert_eq!(
                filter.add(b"item", &mut |bytes| bytes < 1 << 20).is_ok(),
                filter.contains(b"item")
            );
        }
    }
}
