//! Links and commands for testing the parts of a session by themselves.

use super::Context;
use super::lease::Offer;
use super::link::{Health, Link};
use crate::frame;
use crate::fuzz::OFFER;
use keyspace::Database;

/// A serving link to a node in sync mode.
pub fn link(cx: &Context, port: u16) -> Link {
    let mut link = Link::new(cx, port.into(), ([127, 0, 0, 1], port).into(), Database::Spread);
    (link.health, link.has_served) = (Health::Serving, true);
    link.offer = Offer::parse(cx, OFFER.as_bytes()).map(Box::new);
    link
}

/// An array of the words in `line`.
pub fn encode(line: &str) -> Vec<u8> {
    frame::command(line.split(' '))
}

/// Takes the commands that a link has sent, and counts them as answered.
pub fn sent(link: &mut Link) -> Vec<String> {
    link.expected.clear();
    let line = |command| {
        let words: Vec<_> = frame::elements(command).filter_map(frame::string).collect();
        String::from_utf8_lossy(&words.join(&b' ')).into_owned()
    };
    let output = std::mem::take(&mut link.output);
    frame::frames(&output).map(line).collect()
}
