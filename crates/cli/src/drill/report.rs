//! The result of a drill, as a table or JSON. The field names are an interface for scripts.

use comfy_table::{CellAlignment, Table, presets};
use serde::Serialize;

use super::options::{Mode, Options, Shape};
use super::router;
use super::schedule::Fault;

/// What became of the clients' operations.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Counts {
    /// Writes with a successful reply.
    pub acknowledged: u64,
    /// Those of them that the master lacks afterwards.
    pub lost: u64,
    /// Writes with an error reply.
    pub refused: u64,
    /// Writes without a reply.
    pub unknown: u64,
    /// Reads that a master answered.
    pub reads: u64,
    /// Those of them that missed an acknowledged write.
    pub stale: u64,
    /// Present with `--router`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub router: Option<router::Counts>,
}

impl Counts {
    fn plus(self, other: Counts) -> Counts {
        Counts {
            acknowledged: self.acknowledged + other.acknowledged,
            lost: self.lost + other.lost,
            refused: self.refused + other.refused,
            unknown: self.unknown + other.unknown,
            reads: self.reads + other.reads,
            stale: self.stale + other.stale,
            router: self.router.into_iter().chain(other.router).reduce(router::Counts::plus),
        }
    }
}

/// One fault and its effect.
#[derive(Serialize)]
pub struct Round {
    #[serde(flatten)]
    pub fault: Fault,
    /// The victim's name.
    pub node: String,
    #[serde(flatten)]
    pub counts: Counts,
    pub outage_ms: u64,
}

impl Round {
    /// A progress line, for output that is not a terminal.
    pub fn line(&self) -> String {
        let Counts { acknowledged, lost, stale, .. } = self.counts;
        let (title, outage) = (self.fault.title(), seconds(self.outage_ms));
        let routed = self.counts.router.map(|counts| format!("; router: {}", counts.summary()));
        format!(
            "{title} ({}): {lost} of {acknowledged} writes lost, {stale} stale reads, outage {outage}{}",
            self.node,
            routed.unwrap_or_default()
        )
    }
}

/// The whole drill.
#[derive(Serialize)]
pub struct Report {
    /// Product and version.
    pub server: String,
    mode: Mode,
    shape: Shape,
    cluster: bool,
    nodes: usize,
    pub seed: u64,
    #[serde(flatten)]
    pub total: Counts,
    /// The part of the total loss that survived its own round.
    lost_later: u64,
    pub rounds: Vec<Round>,
    /// Why the drill ended early.
    pub error: Option<String>,
}

impl Report {
    /// A report without rounds.
    pub fn new(options: &Options, seed: u64) -> Report {
        Report {
            server: String::new(),
            mode: options.mode(),
            shape: options.shape(),
            cluster: options.cluster,
            nodes: options.shards() * (options.replicas() + 1),
            seed,
            total: Counts::default(),
            lost_later: 0,
            rounds: Vec::new(),
            error: None,
        }
    }

    /// Adds a finished round.
    pub fn add(&mut self, round: Round) {
        self.total = self.total.plus(round.counts);
        self.rounds.push(round);
    }

    /// Adds the result of the final check.
    pub fn add_lost_later(&mut self, lost: u64) {
        self.lost_later += lost;
        self.total.lost += lost;
    }

    /// Whether nothing was lost or stale, and the router's clients noticed nothing.
    pub fn is_clean(&self) -> bool {
        self.total.lost == 0
            && self.total.stale == 0
            && self.total.router.is_none_or(|counts| counts.is_clean(self.cluster))
    }

    /// A heading, one row for each kind of fault, and the verdict.
    pub fn table(&self) -> String {
        let mut table = Table::new();
        table.load_style(presets::NOTHING).set_header([
            "FAULT",
            "TIMES",
            "ACKNOWLEDGED",
            "LOST",
            "STALE READS",
            "LONGEST OUTAGE",
        ]);
        let mut rounds: Vec<&Round> = self.rounds.iter().collect();
        let class = |round: &&Round| (round.fault.role, round.fault.kind);
        rounds.sort_by_key(class);
        for alike in rounds.chunk_by(|a, b| class(a) == class(b)) {
            let counts =
                alike.iter().map(|round| round.counts).fold(Counts::default(), Counts::plus);
            table.add_row(row(alike[0].fault.title(), alike, counts));
        }
        if self.lost_later > 0 {
            table.add_row(["lost in a later round", "", "", &self.lost_later.to_string()]);
        }
        table.add_row(row("total".into(), &rounds, self.total));
        for (at, column) in table.column_iter_mut().enumerate() {
            column.set_padding((0, 2)).set_cell_alignment(if at == 0 {
                CellAlignment::Left
            } else {
                CellAlignment::Right
            });
        }
        let Report { server, nodes, seed, .. } = self;
        let mode = self.mode.word();
        let shape = match self.shape {
            Shape::Sentinel => "data nodes and 3 sentinels",
            Shape::Cluster => "data nodes in 3 shards",
            Shape::Node => "machines of `redoubt node`",
        };
        let Counts { acknowledged, lost, refused, unknown, reads, stale, router } = self.total;
        let routed = router.map(|counts| format!("Behind the router: {}.\n", counts.summary()));
        let verdict = match (self.is_clean(), &self.error) {
            (false, _) => "FAILED",
            (true, Some(_)) => "INCOMPLETE",
            (true, None) => "PASSED",
        };
        format!(
            "{server}, {mode} replication, {nodes} {shape}, seed {seed}\n\n{}\n\n\
             Not acknowledged: {refused} writes refused, {unknown} unanswered.\n{}\
             {verdict}: {lost} of {acknowledged} acknowledged writes lost, {stale} of {reads} reads stale.\n",
            table.trim_fmt(),
            routed.unwrap_or_default()
        )
    }
}

fn row(title: String, rounds: &[&Round], counts: Counts) -> Vec<String> {
    let numbers = [rounds.len() as u64, counts.acknowledged, counts.lost, counts.stale];
    let outage = rounds.iter().map(|round| round.outage_ms).max().unwrap_or(0);
    [title]
        .into_iter()
        .chain(numbers.map(|number| number.to_string()))
        .chain([seconds(outage)])
        .collect()
}

fn seconds(ms: u64) -> String {
    format!("{:.2} s", ms as f64 / 1000.0)
}
