//! The metrics of a master's job queues.

use node::{Node, QueueState};
use queues::Library;
use web::metrics::Metrics;

/// A name as a label: text stays as it is, and control characters and other bytes are escaped.
fn label(name: &[u8]) -> String {
    let mut text = String::new();
    for chunk in name.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character.is_control() {
                true => text.extend(character.escape_default()),
                false => text.push(character),
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text
}

/// `shard` is the label that the node's other metrics have.
pub fn metrics(node: &Node, user: &[u8], shard: &str, out: &mut Metrics) {
    let Some(report) = node.report_queues(user) else { return };
    let now = node.base.now().unix().0;
    for QueueState { reading, workers, is_named } in &report.queues {
        let (queue, id) = (&reading.queue, reading.queue.id());
        let (library, db) = (queue.library.title().to_lowercase(), format!("db{}", queue.db()));
        let (name, group) = match is_named {
            true => (label(queue.name()), queue.group().map(label).unwrap_or_default()),
            false => (id.clone(), String::new()),
        };
        let labels = [
            ("shard", shard),
            ("library", &library),
            ("db", &db),
            ("id", &id),
            ("queue", &name),
            ("group", &group),
        ];
        let help = "Jobs that no worker has taken, without delayed ones.";
        out.gauge("redoubt_queue_waiting_jobs", help, &labels, reading.waiting as f64);
        let help = "Idle workers that are blocked on the queue.";
        out.gauge("redoubt_queue_blocked_workers", help, &labels, *workers as f64);
        if let Some(position) = reading.position {
            let help = "A number that changes whenever a stream's group reads.";
            out.gauge("redoubt_queue_stream_position", help, &labels, position as f64);
        }
        if let Some(age) = reading.age(now) {
            let help = "How long the oldest job has waited.";
            out.gauge("redoubt_queue_oldest_job_age_seconds", help, &labels, age);
        }
    }
    for library in Library::ALL {
        let help =
            "Whether some of the library's queues are left out, for their number or a long name.";
        let labels = [("shard", shard), ("library", &library.title().to_lowercase())];
        out.flag("redoubt_queues_truncated", help, &labels, report.overfull.contains(&library));
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn labels_keep_text_and_escape_the_rest() {
        assert_eq!(super::label(b"m\xc3\xa9l \"a\"\x06\xff"), "m\u{e9}l \"a\"\\u{6}\\xff");
    }
}
