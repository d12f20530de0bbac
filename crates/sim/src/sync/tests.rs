//! The checks of `sync` mode must fail without it.

use super::{Mode, Options, Topology, run};
use crate::Report;

#[test]
fn the_same_checks_find_losses_in_async_mode() {
    let kinds = ["acknowledged writes lost", "reads that were stale", "reads of writes later lost"];
    for topology in [Topology::Three, Topology::Two, Topology::Cluster] {
        let mut total = Report::default();
        let has_found_all = (1..60).any(|seed| {
            let options = Options::new(topology, seed);
            let mut world = run(&Options { mode: Mode::Async, ends_in_disaster: false, ..options });
            if !world.is_clean() {
                total.add(world.report());
            }
            kinds.iter().all(|kind| total.get(kind) > 0)
        });
        assert!(has_found_all, "{topology:?}\n{total}");
    }
}
