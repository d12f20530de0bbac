//! Runs the crate's parsers on arbitrary bytes, for the fuzz target.

use std::io::Read;

use crate::archive::{Chain, Index, Key, Name, Record, object};
use crate::follow::{recorder::Recorder, stream::Splitter};

/// Nothing may panic.
pub fn parsers(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    _ = (crate::time::parse(&text), text.parse::<crate::Location>(), Name::parse(&text));
    let image = [b"redoubt-settings 1 stamp 1 2 3 offset 4 ", data, b" end"].concat();
    _ = [data, &image].map(crate::settings::Settings::parse);
    _ = (crate::restore::local::time_of(data), crate::cli::parse_slots(&text));
    _ = (replication::Mark::parse(data), replication::BackupGaps::parse(data));
    for key in [None, Key::new(&[0; 32]).ok()] {
        if let Ok((_, contents)) = object::unpack(data, key.as_ref(), "name") {
            _ = contents.take(1 << 20).read_to_end(&mut Vec::new());
        }
    }
    for index in Index::parse(data).iter().flat_map(Index::each_series) {
        _ = (index.spans(), index.newest(), index.gaps());
        index.flushes().iter().for_each(|event| _ = index.point_before(event));
    }
    let (mut chain, mut segment, mut recorder) =
        (Chain::default(), Vec::new(), Recorder::default());
    _ = Splitter::default().feed(data, |unit| recorder.record(&mut chain, &mut segment, unit, 0));
    let (mut written, mut arbitrary) = (&segment[..], data);
    while !written.is_empty() {
        Record::take(&mut written).expect("what the recorder writes can be read");
    }
    while Record::take(&mut arbitrary).is_ok() {}
}
