//! The state file of a data node in sync mode.

use membership::{Ballot, Id, Journal};
use serde::{Deserialize, Serialize};

const FORMAT: u32 = 1;
/// How many replication IDs are remembered.
const HISTORIES_MAX: usize = 8;

/// The generation and epoch that began with a possible loss.
pub(super) type Loss = [u64; 2];

/// Where an RDB or AOF ends.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataFile {
    /// Which of the two.
    pub is_aof: bool,
    /// The replication ID. An AOF grows through later ones, so only an RDB's is compared.
    pub history: String,
    /// The offset.
    pub offset: u64,
    /// Commands follow the last line that tells the offset.
    #[serde(skip)]
    pub is_torn: bool,
    /// Commands were added, or its place in the history is unknown.
    #[serde(skip)]
    pub is_edited: bool,
    /// An incarnation, and an offset that its AOF had reached on disk. It is stored outside the AOF, because a file that was
    /// cut between two batches looks like one that ended there.
    #[serde(skip)]
    pub mark: Option<(Id, u64)>,
}

/// A file that reaches `from` has every write that these incarnations have acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Complete {
    pub incarnations: Vec<Id>,
    pub from: DataFile,
    /// The process has ended, and nothing was written after `from`.
    #[serde(default)]
    pub is_final: bool,
}

/// The file's contents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncFile {
    format: u32,
    /// The protocol's state.
    pub journal: Journal,
    /// The cluster shard that it is about.
    pub(super) shard: String,
    pub(super) complete: Option<Complete>,
    /// The tenures that wrote this node's last replication histories, newest last.
    histories: Vec<(String, Ballot)>,
    /// The mode and minimum that the configuration had at the last start, to tell when it has been edited.
    pub(super) configured: (bool, u32),
    /// The sentinels' name for the group.
    #[serde(default)]
    pub(super) group_name: String,
    /// The node has been a master, so other nodes' configurations may name it.
    #[serde(default)]
    pub(super) was_master: bool,
    /// Its data may differ from its master's at the same offset.
    #[serde(default)]
    pub(super) has_diverged: bool,
    /// The last loss after which this node has had the group's data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) settled_loss: Option<Loss>,
}

impl SyncFile {
    pub(super) fn new(node: Id, shard: String, configured: (bool, u32)) -> SyncFile {
        let journal = Journal { node, ..Journal::default() };
        SyncFile {
            format: FORMAT,
            journal,
            shard,
            complete: None,
            histories: Vec::new(),
            configured,
            group_name: String::new(),
            was_master: false,
            has_diverged: false,
            settled_loss: None,
        }
    }

    /// Reads the file.
    ///
    /// # Errors
    /// Why it cannot be used.
    pub fn parse(text: &[u8]) -> Result<SyncFile, String> {
        let file: SyncFile = membership::decode(text)?;
        match file.format {
            FORMAT => Ok(file),
            other => Err(format!("it has format {other}, and this release reads {FORMAT}")),
        }
    }

    /// The incarnations for which a node that has loaded `data` may stand in.
    pub(super) fn completed_by(&self, data: &DataFile) -> Vec<Id> {
        let reaches = |Complete { incarnations, from, is_final }: &Complete| {
            let mark = data.mark.filter(|(owner, _)| incarnations.last() == Some(owner));
            data.is_aof == from.is_aof
                && !data.is_edited
                && !(data.is_torn && *is_final)
                && data.offset >= mark.map_or(from.offset, |(_, end)| end.max(from.offset))
                && (data.is_aof || data.history == from.history)
        };
        self.complete
            .iter()
            .filter(|complete| reaches(complete))
            .flat_map(|complete| complete.incarnations.clone())
            .collect()
    }

    /// The file in which the last process is known to have left every write that it acknowledged.
    pub fn last_complete(&self) -> Option<&DataFile> {
        let is_member = |id: &Id| self.journal.committed.iter().any(|it| it.has_incarnation(*id));
        let is_last = |it: &&Complete| it.is_final || it.incarnations.iter().any(is_member);
        self.complete.as_ref().filter(is_last).map(|complete| &complete.from)
    }

    /// Whether `other` is that file, or else is certain to end after the `configured` kind. An unknown end has an empty history.
    pub fn prefers(&self, other: &DataFile, configured: &DataFile) -> bool {
        let is_complete = |file: &DataFile| {
            self.last_complete().is_some_and(|from| {
                let may_reach = file.offset >= from.offset || file.history.is_empty();
                file.is_aof == from.is_aof
                    && may_reach
                    && (file.is_aof || file.history == from.history)
            })
        };
        let place = |file: &DataFile| Some((self.tenure_of(&file.history)?, file.offset));
        let is_later = match other.history == configured.history {
            true => other.offset > configured.offset,
            false => place(other).zip(place(configured)).is_some_and(|(other, own)| other > own),
        };
        is_complete(other) || (is_later && !is_complete(configured))
    }

    pub(super) fn tenure_of(&self, history: &str) -> Option<Ballot> {
        self.histories.iter().find(|(id, _)| id == history).map(|(_, ballot)| *ballot)
    }

    pub(super) fn note_history(&mut self, history: &str, tenure: Ballot) {
        if self.tenure_of(history).is_none() {
            self.histories.push((history.to_owned(), tenure));
            self.histories.drain(..self.histories.len().saturating_sub(HISTORIES_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_recorded_file_or_a_longer_one_is_complete() {
        let rdb =
            DataFile { is_aof: false, history: "a".into(), offset: 100, ..DataFile::default() };
        let mut file = SyncFile::new(1, String::new(), (true, 0));
        file.complete = Some(Complete { incarnations: vec![7], from: rdb.clone(), is_final: true });
        let file = SyncFile::parse(membership::encode(&file).as_bytes()).unwrap();
        assert_eq!(file.completed_by(&rdb), [7]);
        assert_eq!(file.completed_by(&DataFile { offset: 114, ..rdb.clone() }), [7]);
        assert!(file.completed_by(&DataFile { offset: 99, ..rdb.clone() }).is_empty());
        assert!(file.completed_by(&DataFile { history: "b".into(), ..rdb.clone() }).is_empty());
        assert!(file.completed_by(&DataFile { is_aof: true, ..rdb }).is_empty());
    }

    #[test]
    fn an_aof_that_was_cut_or_edited_is_not_complete() {
        let from = DataFile { is_aof: true, offset: 100, ..DataFile::default() };
        let mut file = SyncFile::new(1, String::new(), (true, 0));
        let mut is_complete = |data: DataFile, is_final| {
            file.complete = Some(Complete { incarnations: vec![7], from: from.clone(), is_final });
            !file.completed_by(&data).is_empty()
        };
        let aof = |mark| DataFile { offset: 500, mark: Some(mark), ..from.clone() };
        assert!(is_complete(aof((7, 500)), false));
        assert!(!is_complete(aof((7, 501)), false));
        assert!(is_complete(aof((6, 501)), false), "the mark is about an earlier history");
        assert!(is_complete(DataFile { is_torn: true, ..aof((7, 400)) }, false));
        assert!(!is_complete(DataFile { is_torn: true, ..aof((7, 400)) }, true));
        assert!(!is_complete(DataFile { is_edited: true, ..aof((7, 400)) }, false));
    }

    #[test]
    fn the_other_kind_of_file_is_preferred_only_with_proof() {
        let at = |is_aof, history: &str, offset| DataFile {
            is_aof,
            history: history.into(),
            offset,
            ..DataFile::default()
        };
        let mut file = SyncFile::new(1, String::new(), (true, 0));
        file.note_history("a", Ballot { epoch: 1, ..Ballot::default() });
        file.note_history("b", Ballot { epoch: 2, ..Ballot::default() });
        let aof = at(true, "a", 100);
        for (history, offset, is_later) in [
            ("a", 101, true),
            ("a", 100, false),
            ("b", 50, true),
            ("backup", 900, false),
            ("", 0, false),
        ] {
            assert_eq!(file.prefers(&at(false, history, offset), &aof), is_later, "{history}");
        }
        file.complete = Some(Complete { incarnations: vec![7], from: aof.clone(), is_final: true });
        assert!(file.prefers(&aof, &at(false, "", 0)));
        assert!(!file.prefers(&at(false, "a", 114), &aof), "only keepalives follow");
        assert!(file.prefers(&at(false, "a", 100), &at(true, "a", 99)), "the AOF was cut");
    }

    #[test]
    fn a_later_format_is_refused_by_name() {
        let text = membership::encode(&SyncFile {
            format: 2,
            ..SyncFile::new(1, String::new(), (true, 0))
        });
        assert_eq!(
            SyncFile::parse(text.as_bytes()).unwrap_err(),
            "it has format 2, and this release reads 1"
        );
    }
}
