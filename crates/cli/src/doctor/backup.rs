//! Findings about a continuous backup. A group that has none gets none.

use super::facts::{Finding, Grade, Group, NodeFacts};

/// A follower that works is a few seconds behind.
const STALE_SECONDS: i64 = 60;

/// The masters that a follower has reported to, with the age of the newest point; -1 before the first.
fn ages(group: &Group) -> impl Iterator<Item = (&NodeFacts, i64)> {
    let masters = group.nodes.iter().filter(|node| node.is_master());
    masters.filter_map(|node| Some((node, node.field("backup_age_seconds").parse().ok()?)))
}

/// The backup's age, for the group's heading.
pub fn summary(group: &Group) -> Option<String> {
    let age = ages(group).map(|(_, age)| age).max().filter(|age| *age >= 0)?;
    Some(format!("backup {age} s old"))
}

/// One finding for the whole group, since all shards share an archive.
pub fn finding(group: &Group) -> Option<Finding> {
    let (node, age) = ages(group).find(|(_, age)| !(0..=STALE_SECONDS).contains(age))?;
    let is_followed = node.field("backup_followers") != "0";
    let grade = if age < 0 && is_followed { Grade::Advice } else { Grade::Risk };
    let state = match age {
        ..0 => "The backup has reported no restorable point.".to_owned(),
        _ => format!("The backup's newest restorable point is {age} s old."),
    };
    let remedy = match is_followed {
        true => "The follower's log says why.".to_owned(),
        false => format!(
            "No follower is connected to the master at {}. With backup-to, the log of each machine says why. Otherwise start `redoubt backup follow`, or end the backup with REPLCONF backup-point off.",
            node.addr
        ),
    };
    Some(Finding { grade, text: format!("{state} {remedy}") })
}

/// A note on the archive's gaps, unless the machines' verdict has made it already.
pub fn gaps(group: &Group, found: &[Finding]) -> Option<Finding> {
    let counts = ages(group).filter_map(|(node, _)| node.field("backup_gaps").parse().ok());
    let text = ::group::verdict::describe_backup_gaps(counts.max()?)?;
    found.iter().all(|it| !it.text.contains(&text)).then_some(Finding { grade: Grade::Note, text })
}
