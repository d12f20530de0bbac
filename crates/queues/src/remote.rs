//! Queues in any Redis-compatible server, by ordinary commands on a connection that has selected the database.

use std::collections::BTreeSet;

use resp::Value;
use structures::StreamId;

use crate::{Answer, Ask, Detector, Group, Key, Kind, Store};

/// Sends commands in one pipeline.
pub trait Connection {
    /// Why there are no replies.
    type Error;

    /// One reply for each command. An error reply is a reply.
    fn all(&mut self, commands: &[Vec<&[u8]>]) -> Result<Vec<Value>, Self::Error>;

    /// Turns an error reply into an error.
    fn check(reply: Value) -> Result<Value, Self::Error>;

    /// Sends SCAN with these options, advances the cursor, and returns the names.
    fn scan(&mut self, cursor: &mut u64, options: &[&str]) -> Result<Vec<Vec<u8>>, Self::Error> {
        let position = cursor.to_string();
        let words = ["SCAN", &position].into_iter().chain(options.iter().copied());
        let page = Self::check(self.all(&[words.map(str::as_bytes).collect()])?.remove(0))?;
        let Some([next, names]) = page.as_array() else {
            return Self::check(Value::Error("ERR The reply to SCAN is malformed".into()))
                .map(|_| Vec::new());
        };
        *cursor = next.as_bytes().and_then(stdx::parse_u64).unwrap_or(0);
        Ok(names
            .as_array()
            .unwrap_or_default()
            .iter()
            .filter_map(Value::as_bytes)
            .map(Vec::from)
            .collect())
    }
}

/// The commands that the user may not run. They are not sent again, because each refusal is an entry in ACL LOG.
#[derive(Default)]
pub struct Refused(BTreeSet<&'static str>);

/// A connection as a [`Store`].
pub struct Remote<'a, C> {
    /// The connection.
    pub connection: &'a mut C,
    /// Lasts as long as the login.
    pub refused: &'a mut Refused,
}

/// The command's name as an ACL rule has it, and its words.
fn command(key: &Key, ask: Ask) -> (&'static str, Vec<Vec<u8>>) {
    let (name, rest) = match ask {
        Ask::ListLength => ("llen", vec![]),
        Ask::SortedSetLength => ("zcard", vec![]),
        Ask::Members(count) => ("srandmember", vec![count.to_string()]),
        Ask::Element(index) => ("lindex", vec![index.to_string()]),
        Ask::Lowest(count) => {
            ("zrange", vec!["0".into(), (count - 1).to_string(), "WITHSCORES".into()])
        }
        Ask::Field(field) => ("hget", vec![field.into()]),
        Ask::Groups => ("xinfo|groups", vec![]),
        Ask::After(id, count) => {
            let after = format!("({}-{}", id.ms, id.seq);
            ("xrange", vec![after, "+".into(), "COUNT".into(), count.to_string()])
        }
    };
    let words = name.split('|').map(Vec::from).chain([key.name.clone()]);
    (name, words.chain(rest.into_iter().map(Vec::from)).collect())
}

fn stream_id(value: &Value) -> Option<StreamId> {
    let (ms, seq) = str::from_utf8(value.as_bytes()?).ok()?.split_once('-')?;
    Some(StreamId { ms: ms.parse().ok()?, seq: seq.parse().ok()? })
}

fn group(reply: &Value) -> Option<Group> {
    let field = |name: &str| {
        let mut pairs = reply.as_array()?.chunks_exact(2);
        Some(&pairs.find(|pair| pair[0].as_bytes() == Some(name.as_bytes()))?[1])
    };
    Some(Group {
        name: field("name")?.as_bytes()?.to_vec(),
        last_id: stream_id(field("last-delivered-id")?)?,
        lag: field("lag").and_then(Value::as_i64).map(|lag| lag.max(0) as u64),
    })
}

fn answer(ask: Ask, reply: &Value) -> Option<Answer> {
    if matches!(reply, Value::Error(_)) {
        return None;
    }
    Some(match ask {
        Ask::ListLength | Ask::SortedSetLength => Answer::Count(reply.as_i64()?.try_into().ok()?),
        Ask::Members(_) => Answer::Texts(
            reply.as_array()?.iter().filter_map(Value::as_bytes).map(Vec::from).collect(),
        ),
        Ask::Element(_) | Ask::Field(_) => Answer::Text(reply.as_bytes()?.to_vec()),
        Ask::Lowest(_) => {
            let member = |pair: &[Value]| {
                let score: f64 = str::from_utf8(pair[1].as_bytes()?).ok()?.parse().ok()?;
                Some((pair[0].as_bytes()?.to_vec(), score as i64))
            };
            Answer::Scored(reply.as_array()?.chunks_exact(2).filter_map(member).collect())
        }
        Ask::Groups => Answer::Groups(reply.as_array()?.iter().filter_map(group).collect()),
        Ask::After(..) => {
            let entries = reply.as_array()?;
            let first = entries.first().and_then(|entry| stream_id(entry.as_array()?.first()?));
            Answer::Entries(entries.len() as u64, first.map(|id| id.ms))
        }
    })
}

impl<C: Connection> Store for Remote<'_, C> {
    type Error = C::Error;
    /// The server sends the entries whole.
    const ENTRIES_MAX: usize = 1000;

    fn answer(&mut self, questions: &[(Key, Ask)]) -> Result<Vec<Answer>, C::Error> {
        let commands = questions.iter().map(|(key, ask)| command(key, *ask)).enumerate();
        let sent: Vec<_> =
            commands.filter(|(_, (name, _))| !self.refused.0.contains(name)).collect();
        let words: Vec<_> =
            sent.iter().map(|(_, (_, it))| it.iter().map(Vec::as_slice).collect()).collect();
        let mut answers = vec![Answer::None; questions.len()];
        if sent.is_empty() {
            return Ok(answers);
        }
        for ((at, (name, _)), reply) in sent.iter().zip(self.connection.all(&words)?) {
            if let Value::Error(error) = &reply
                && reply.is_error("NOPERM")
                && String::from_utf8_lossy(error)
                    .to_lowercase()
                    .contains(&format!("'{name}' command"))
            {
                self.refused.0.insert(name);
            }
            answers[*at] = answer(questions[*at].1, &reply).unwrap_or(Answer::None);
        }
        Ok(answers)
    }
}

/// How far a pass over one database has come. SCAN tells no types, so a second cursor looks for streams.
pub struct Pass {
    db: u32,
    has_begun: bool,
    /// For all names and for streams. `None` when it has ended.
    cursors: [Option<u64>; 2],
}

impl Pass {
    /// Begins a pass over the database that the connection has selected.
    pub fn new(db: u32) -> Pass {
        Pass { db, has_begun: false, cursors: [Some(0); 2] }
    }

    /// Whether the detector has seen all keys.
    pub fn has_ended(&self) -> bool {
        self.cursors == [None; 2]
    }

    /// Shows the detector about `keys` more keys, and returns their names.
    pub fn step<C: Connection>(
        &mut self,
        detector: &mut Detector,
        store: &mut Remote<'_, C>,
        keys: usize,
    ) -> Result<Vec<Vec<u8>>, C::Error> {
        let (db, count, mut cursors) = (self.db, keys.to_string(), self.cursors);
        let mut scan = |cursor: &mut Option<u64>, options: &[&str]| {
            let Some(position) = cursor else { return Ok(Vec::new()) };
            let names = store.connection.scan(position, &[&["COUNT", &count], options].concat())?;
            *cursor = cursor.filter(|position| *position != 0);
            Ok(names)
        };
        let names = scan(&mut cursors[0], &[])?;
        let streams = scan(&mut cursors[1], &["TYPE", "stream"])?;
        let found = names.iter().map(|name| (name, Kind::Unknown));
        let found = found.chain(streams.iter().map(|name| (name, Kind::Stream)));
        let wanted = found.filter(|(name, kind)| detector.wants(db, name, *kind));
        let wanted: Vec<_> =
            wanted.map(|(name, kind)| (Key { db, name: name.clone() }, kind)).collect();
        detector.see(store, &wanted)?;
        self.cursors = cursors;
        if !std::mem::replace(&mut self.has_begun, true)
            && !self.has_ended()
            && !detector.is_cluster()
        {
            detector.see_well_known(store, &[Key { db, name: Vec::new() }])?;
        }
        Ok(names)
    }
}
