//! What the detector asks about keys, and the answers.

use structures::StreamId;

/// A key as a data node stores it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Key {
    /// The node's database.
    pub db: u32,
    /// In a cluster, it includes the prefix of a router's numbered database.
    pub name: Vec<u8>,
}

impl Key {
    /// A key of the same database, whose name is these parts.
    pub(crate) fn sibling(&self, parts: &[&[u8]]) -> Key {
        Key { db: self.db, name: parts.concat() }
    }
}

/// The type of a key, as far as the caller knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// SCAN does not tell it.
    Unknown,
    /// A list, set, sorted set or hash.
    Collection,
    /// A stream.
    Stream,
}

/// A question about one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ask {
    /// [`Answer::Count`], which is 0 for a missing key.
    ListLength,
    /// Likewise.
    SortedSetLength,
    /// [`Answer::Texts`]: at most so many members of a set.
    Members(usize),
    /// [`Answer::Text`]: the element of a list at this index.
    Element(i64),
    /// [`Answer::Scored`]: at most so many members of a sorted set, from the lowest score.
    Lowest(usize),
    /// [`Answer::Text`]: a field of a hash.
    Field(&'static str),
    /// [`Answer::Groups`]
    Groups,
    /// [`Answer::Entries`]: the entries of a stream after this ID, up to a count.
    After(StreamId, usize),
}

/// A stream's consumer group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// Its name.
    pub name: Vec<u8>,
    /// The last entry that was delivered.
    pub last_id: StreamId,
    /// The entries after that one. Deletions can make it unknown.
    pub lag: Option<u64>,
}

/// The answer to an [`Ask`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// There is no such thing, the key has another type, or the asker may not read it.
    None,
    /// A length.
    Count(u64),
    /// One value.
    Text(Vec<u8>),
    /// Several values.
    Texts(Vec<Vec<u8>>),
    /// Members, each with the whole part of its score.
    Scored(Vec<(Vec<u8>, i64)>),
    /// The groups of a stream.
    Groups(Vec<Group>),
    /// How many entries there are, and the time in the first one's ID.
    Entries(u64, Option<u64>),
}

impl Answer {
    pub(crate) fn count(&self) -> Option<u64> {
        if let Answer::Count(count) = self { Some(*count) } else { None }
    }

    pub(crate) fn text(&self) -> Option<&[u8]> {
        if let Answer::Text(text) = self { Some(text) } else { None }
    }
}

/// Where the keys are.
pub trait Store {
    /// Why it cannot answer at all.
    type Error;
    /// How many entries it counts for a stream group whose lag is unknown.
    const ENTRIES_MAX: usize;

    /// One answer for each question, in order.
    fn answer(&mut self, questions: &[(Key, Ask)]) -> Result<Vec<Answer>, Self::Error>;
}
