//! `cargo xtask bench --redraw`: the manual's charts, summary and full tables, from saved results.
//!
//! The rows of the summary and the charts are fixed here, so that no result can choose whether it is shown.

mod chart;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context, Result, ensure};

use self::chart::{Bar, Tone};
use super::peers::{self, CPU, RATIOS, TIME};
use super::results::{Figure, Saved, Section};
use crate::{paths, tidy};

const OVERVIEW: &str = "reference/benchmarks.md";
const TABLES: &str = "reference/benchmark-tables.md";

/// The measurements that the full tables show after the parts of `peers`, with their headings.
const OTHERS: &[(&str, &str)] = &[
    ("failover", "Failover under Sentinel"),
    ("cluster", "Failover and slot migration in a cluster"),
    ("sync-mode", "Sync mode"),
    ("durability", "Snapshots"),
    ("router", "The router"),
    ("replay", "Replay"),
    ("scrape", "Metrics"),
    ("cache-and-queue", "Caches and queues"),
    ("backup", "Backups"),
];

/// A label, and the section, table and row of its figure.
type Pick = [&'static str; 4];

#[rustfmt::skip]
const SUMMARY: &[Pick] = &[
    ["One server: CPU per command, pipeline 16", "peers-pipeline-16", RATIOS, "CPU per request, mean of the commands"],
    ["One server: CPU per command, no pipeline", "peers-pipeline-1", RATIOS, "CPU per request, mean of the commands"],
    ["One server: CPU per BullMQ job", "peers-applications", "", "One server, BullMQ (not in the training): CPU per job, µs"],
    ["One server: memory per string key", "peers-keys", "", "1 million keys: RSS per key, bytes"],
    ["`redoubt node`: CPU per SET, pipeline 16", "peers-node", CPU, "SET, pipeline 16 (another machine)"],
    ["`redoubt node`: CPU per GET, no pipeline", "peers-node", CPU, "GET, 50 clients (another machine)"],
    ["`redoubt node`: CPU per Celery task", "peers-node", CPU, "Celery task (another machine)"],
    ["`redoubt node`: the same, against peers with WAIT 2", "peers-node", CPU, "Celery task, against peers with WAIT 2 (another machine)"],
    ["`redoubt node`: CPU per GET of 1 MB", "peers-node", CPU, "GET of 1 MB (another machine)"],
    ["`redoubt node`: latency of one client's SET", "peers-node", TIME, "SET, one client (another machine)"],
    ["`redoubt node`: CPU when idle", "peers-node-idle", "", "`redoubt node` and peers with sentinels, idle: CPU, ms per second"],
];

#[rustfmt::skip]
const SERVER: &[Pick] = &[
    ["Commands, pipeline 16", "peers-pipeline-16", RATIOS, "CPU per request, mean of the commands"],
    ["Commands, no pipeline", "peers-pipeline-1", RATIOS, "CPU per request, mean of the commands"],
    ["GET over TLS, no pipeline", "peers-tls", "", "TLS, GET, pipeline 1: CPU, µs"],
    ["Cache with eviction", "peers-cache", "", "Cache with TTLs and eviction, pipeline 16: CPU, µs"],
    ["BullMQ job", "peers-applications", "", "One server, BullMQ (not in the training): CPU per job, µs"],
    ["Celery task", "peers-applications", "", "One server, Celery queue: CPU per task, µs"],
    ["New connection for each request", "peers-connections", "", "New connection per request: CPU, µs"],
];

#[rustfmt::skip]
const NODE: &[Pick] = &[
    ["SET, pipeline 16", "peers-node", CPU, "SET, pipeline 16 (another machine)"],
    ["SET, 50 clients", "peers-node", CPU, "SET, 50 clients (another machine)"],
    ["GET, 50 clients", "peers-node", CPU, "GET, 50 clients (another machine)"],
    ["SET, one client", "peers-node", CPU, "SET, one client (another machine)"],
    ["BullMQ job", "peers-node", CPU, "BullMQ job (another machine)"],
    ["Celery task", "peers-node", CPU, "Celery task (another machine)"],
    ["GET of 1 MB", "peers-node", CPU, "GET of 1 MB (another machine)"],
];

#[rustfmt::skip]
const OUTAGES: &[Pick] = &[
    ["Master killed, sync mode", "sync-mode", "", "Sentinel, kill -9 of a master: time to the next acknowledged write, s"],
    ["Master killed", "failover", "", "kill -9, down-after 5000, crash-grace on: outage, s"],
    ["Master killed, cluster", "cluster", "", "kill -9, cluster-node-timeout 5000: no writes for, s"],
    ["SIGTERM to the master", "failover", "", "SIGTERM, a switchover, down-after 5000: outage, s"],
    ["Silent master, until promotion", "failover", "", "silent host (SIGSTOP), down-after 5000: promotion, s"],
];

/// Rewrites the pages and charts from the results in `directory`.
pub fn redraw(directory: &Path) -> Result<()> {
    let docs = paths::root().join("docs");
    for (file, text) in render(directory, &tidy::read(&docs.join(OVERVIEW))?)? {
        std::fs::write(docs.join(file), text)?;
        println!("{}", docs.join(file).display());
    }
    Ok(())
}

/// Each file with its new content.
fn render(directory: &Path, overview: &str) -> Result<[(&'static str, String); 5]> {
    let results = Results::load(directory)?;
    let mut summary =
        format!("{}\n\n| Cost | Ratio to the better peer |\n|---|---|\n", results.build);
    for (label, figure) in results.pick(SUMMARY)? {
        summary += &format!("| {label} | {} |\n", figure.ratio_cell());
    }
    summary += "\n![CPU of one server, relative to the better peer](../images/bench-server.svg)\n\
        \n![CPU of three machines, relative to an asynchronous group](../images/bench-node.svg)\n\
        \n![Seconds without writes after a fault](../images/bench-outages.svg)\n";
    let faults = results.pick(OUTAGES)?;
    let mut outages = String::from("| Fault | Redoubt, s | Redis, s |\n|---|---|---|\n");
    for (label, figure) in &faults {
        outages += &format!("| {label} | {} | {} |\n", figure.cell(0), figure.cell(1));
    }
    let server = "One server: CPU, relative to the better of Redis and Valkey";
    let node = "redoubt node: CPU of three machines, relative to an asynchronous group";
    Ok([
        (OVERVIEW, fill(&fill(overview, "summary", &summary)?, "outages", &outages)?),
        (TABLES, results.tables()),
        ("images/bench-server.svg", ratio_chart(server, &results.pick(SERVER)?)),
        ("images/bench-node.svg", ratio_chart(node, &results.pick(NODE)?)),
        ("images/bench-outages.svg", outage_chart(&faults)),
    ])
}

/// Each section's name and heading, in the order of the page.
fn headings() -> impl Iterator<Item = (String, &'static str)> {
    peers::headings().chain(OTHERS.iter().map(|&(name, heading)| (name.to_owned(), heading)))
}

struct Results {
    build: String,
    sections: BTreeMap<String, Section>,
}

impl Results {
    fn load(directory: &Path) -> Result<Results> {
        let (mut first, mut sections) = (None, BTreeMap::new());
        for (name, _) in headings() {
            let Some(Saved { build, section }) = Saved::load(directory, &name)? else {
                println!("not measured: {name}");
                continue;
            };
            let first = first.get_or_insert_with(|| build.clone());
            ensure!(
                *first == build,
                "{name} is from another build or machine:\n  {first}\n  {build}"
            );
            sections.insert(name, section);
        }
        let build = first.with_context(|| format!("{} holds no results", directory.display()))?;
        Ok(Results { build, sections })
    }

    fn pick(&self, picks: &[Pick]) -> Result<Vec<(&'static str, &Figure)>> {
        let find = |&[label, name, table, what]: &Pick| {
            let words = name.replace("peers-", "peers --only ");
            let section = self
                .sections
                .get(name)
                .with_context(|| format!("the page needs `cargo xtask bench {words}`"))?;
            let figure = section.figures.iter().find(|it| it.table == table && it.what == what);
            Ok((label, figure.with_context(|| format!("{name} has no row {what:?}"))?))
        };
        picks.iter().map(find).collect()
    }

    fn tables(&self) -> String {
        let mut page = format!(
            "# Benchmark tables\n\n<!-- Written by `cargo xtask bench --redraw`. -->\n\n{}\n\
             [Benchmarks](benchmarks.md) explains the loads and [how to read the figures](benchmarks.md#how-to-read-the-figures).\n",
            self.build
        );
        for (name, heading) in headings() {
            if let Some(section) = self.sections.get(&name) {
                page += &format!("\n## {heading}\n\n{}", section.markdown());
            }
        }
        page
    }
}

fn tone(figure: &Figure) -> Tone {
    if figure.is_worse() { Tone::Worse } else { Tone::Ours }
}

fn ratio_chart(title: &str, figures: &[(&str, &Figure)]) -> String {
    let bars = figures.iter().map(|&(label, figure)| Bar {
        label: label.into(),
        rounds: &figure.ratios,
        tone: tone(figure),
    });
    let legend =
        "Shorter is better, and orange is worse than the peer. Thin lines span the rounds.";
    chart::draw(title, legend, &Vec::from_iter(bars), Some(1.0))
}

fn outage_chart(figures: &[(&str, &Figure)]) -> String {
    let mut bars = Vec::new();
    for (fault, figure) in figures {
        let programs = [("Redoubt", tone(figure)), ("Redis", Tone::Peer)];
        for (rounds, (program, tone)) in figure.rounds.iter().zip(programs) {
            bars.push(Bar { label: format!("{fault}: {program}"), rounds, tone });
        }
    }
    let legend =
        "Shorter is better. Unless stated, groups are asynchronous, with a timeout of 5 s.";
    chart::draw("Seconds without writes after a fault", legend, &bars, None)
}

/// Replaces the text between a region's markers.
fn fill(page: &str, region: &str, text: &str) -> Result<String> {
    const END: &str = "<!-- end -->";
    let begin = format!("<!-- begin {region}: cargo xtask bench --redraw -->\n");
    let parts =
        page.split_once(&begin).and_then(|(head, rest)| Some((head, rest.split_once(END)?.1)));
    let (head, tail) =
        parts.with_context(|| format!("{OVERVIEW} lacks the markers of its {region}"))?;
    Ok(format!("{head}{begin}\n{text}\n{END}{tail}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::results::Store;

    #[test]
    fn the_pages_are_drawn_from_complete_results_of_one_build() -> Result<()> {
        let mut store = Store { directory: paths::scratch_dir("pages")?, build: "A test.".into() };
        for (name, _) in headings() {
            let mut section =
                Section { programs: vec!["a".into(), "b".into()], ..Section::default() };
            for [_, _, table, what] in
                [SUMMARY, SERVER, NODE, OUTAGES].concat().into_iter().filter(|pick| pick[1] == name)
            {
                let (rounds, ratios) = (vec![vec![3.0], vec![2.0]], vec![1.5]);
                section.add(Figure {
                    table: table.into(),
                    what: what.into(),
                    rounds,
                    ratios,
                    is_rate: false,
                });
            }
            store.save(&name, section)?;
        }
        let page = tidy::read(&paths::root().join("docs").join(OVERVIEW))?;
        let [(_, overview), (_, tables), charts @ ..] = render(&store.directory, &page)?;
        assert!(overview.contains("CPU when idle | **1.5** |"));
        assert!(overview.contains("| Master killed | 3.0 | 2.0 |"));
        assert!(tables.contains("| Celery task (another machine) | 3.0 | 2.0 | **1.5** |"));
        for (file, svg) in charts {
            assert!(overview.contains(file) && svg.contains("class=\"Worse\""), "{file}");
        }
        assert_eq!(render(&store.directory, &overview)?[0].1, overview);

        let error = |store: &Store| render(&store.directory, &page).unwrap_err().to_string();
        std::fs::remove_file(store.directory.join("peers-node.json"))?;
        assert!(error(&store).contains("bench peers --only node"));
        store.build = "Another.".into();
        store.save("router", Section::default())?;
        assert!(error(&store).contains("router is from another build"));
        Ok(std::fs::remove_dir_all(store.directory)?)
    }
}
