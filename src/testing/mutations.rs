//! Mutation tests: each `planted!` mutation must break an invariant in some simulation.
//!
//! Each crate with simulations has a `mutations.tsv`, and each mutation has a row in one of them.
//! The row names the simulation and seed that catch the mutation, and the
//! invariant that breaks (`panic` is an assertion of the production code). The same seed must pass
//! without the mutation. Mutations that mask each other share a row, separated by spaces, and are
//! enabled together. A seed of `-` means that no simulation catches the mutation.
//!
//! A code change may reorder the events of a seed. If the recorded seed misses, the test searches
//! the first `TRIES` seeds and fails only if all miss. `ROOKERY_FIX_DOCS=1` records the seeds
//! that it found. `ROOKERY_SIM_SEARCH=n` searches `n` seeds, also for rows without a seed.
//! `ROOKERY_SIM_ONLY=a,b` runs only the rows of these simulations.

use super::invariants::Violation;
use super::{every_seed, number};
use parking_lot::Mutex;
use rookery_base::planted;
use rookery_raft::planted as raft;
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs one seed.
pub type Simulation = fn(u64) -> Result<(), Violation>;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// Seeds that are tried of the simulation of one partition. A whole cluster costs as much as some ten runs of that.
const TRIES: u64 = 2_500;

/// A planted mistake of either package.
#[derive(Clone, Copy)]
enum Mistake {
    Broker(planted::Mistake),
    Controller(raft::Mistake),
    ControllerMutation(raft::Mutation),
}

impl Mistake {
    fn all() -> impl Iterator<Item = Mistake> {
        let broker = planted::Mistake::ALL.iter().copied().map(Mistake::Broker);
        let controller = raft::Mistake::ALL.iter().copied().map(Mistake::Controller);
        broker.chain(controller).chain(raft::Mutation::ALL.iter().copied().map(Mistake::ControllerMutation))
    }

    fn name(self) -> String {
        match self {
            Mistake::Broker(mistake) => format!("{mistake:?}"),
            Mistake::Controller(mistake) => format!("{mistake:?}"),
            Mistake::ControllerMutation(mutation) => format!("{mutation:?}"),
        }
    }

    fn plant(self) -> (Option<planted::Planted>, Option<raft::Planted>) {
        match self {
            Mistake::Broker(mistake) => (Some(planted::plant(mistake)), None),
            Mistake::Controller(mistake) => (None, Some(raft::plant(mistake))),
            Mistake::ControllerMutation(mutation) => (None, Some(mutation.plant())),
        }
    }
}

/// Enables the mutations that `ROOKERY_SIM_MUTATIONS` names, until the result is dropped.
pub(super) fn plant_requested() -> impl Sized {
    let names = std::env::var("ROOKERY_SIM_MUTATIONS").unwrap_or_default();
    let find = |name: &str| Mistake::all().find(|mistake| mistake.name() == name).expect("the mutation exists");
    names.split_terminator(',').map(find).map(Mistake::plant).collect::<Vec<_>>()
}

/// A line of the table.
#[derive(Clone, Debug)]
struct Row {
    mistakes: Vec<String>,
    simulation: String,
    simulate: Simulation,
    seed: Option<u64>,
}

/// The line with another seed and invariant.
fn rewritten(line: &str, (seed, invariant): (u64, &str)) -> String {
    let seed = seed.to_string();
    let mut cells: Vec<&str> = line.split('\t').collect();
    cells[2] = &seed;
    cells[3] = invariant;
    cells.join("\t")
}

impl Row {
    fn parse(line: &str, simulations: &[(&str, Simulation)]) -> Row {
        let cells: Vec<&str> = line.split('\t').collect();
        let [mistakes, simulation, seed, _, _] = cells[..] else { panic!("expected five columns: {line}") };
        let known = simulations.iter().find(|(name, _)| *name == simulation);
        Row {
            mistakes: mistakes.split(' ').map(str::to_owned).collect(),
            simulation: simulation.to_owned(),
            simulate: known.unwrap_or_else(|| panic!("unknown simulation: {line}")).1,
            seed: (seed != "-").then(|| seed.parse().expect("a seed is a number or `-`")),
        }
    }

    /// The invariant that a run with the mistakes in place breaks, and one without them does not.
    fn breaks(&self, seed: u64) -> Option<&'static str> {
        let named = Mistake::all().filter(|mistake| self.mistakes.contains(&mistake.name()));
        let planted: Vec<_> = named.map(Mistake::plant).collect();
        let broken = self.run(seed)?;
        drop(planted);
        self.passes_unmutated(seed).then_some(broken)
    }

    /// Rows that share a simulation and a seed share this run.
    fn passes_unmutated(&self, seed: u64) -> bool {
        static RESULTS: Mutex<BTreeMap<(String, u64), bool>> = Mutex::new(BTreeMap::new());
        let key = (self.simulation.clone(), seed);
        let known = RESULTS.lock().get(&key).copied();
        let passes = known.unwrap_or_else(|| self.run(seed).is_none());
        RESULTS.lock().insert(key, passes);
        passes
    }

    fn run(&self, seed: u64) -> Option<&'static str> {
        let run = || (self.simulate)(seed);
        // An assertion of the shipped code itself is as good.
        let broken =
            catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|_| Err(Violation::new("panic", String::new())));
        broken.err().map(|violation| violation.invariant)
    }

    fn is_selected(&self) -> bool {
        std::env::var("ROOKERY_SIM_ONLY").map_or(true, |only| only.split(',').any(|name| name == self.simulation))
    }

    /// A seed that shows it, and what breaks: that of the table if it still does.
    fn shown(&self, search: Option<u64>) -> Option<(u64, &'static str)> {
        if !self.is_selected() {
            return None;
        }
        let tries = search.or(self.seed.map(|_| TRIES)).unwrap_or(0);
        let tries = if self.simulation == "replicas" { tries } else { tries.div_ceil(10) };
        self.seed.into_iter().chain(0..tries).find_map(|seed| Some((seed, self.breaks(seed)?)))
    }
}

/// Runs the rows of `src/FOLDER/mutations.tsv`, and panics if a simulation misses its mutation.
pub fn check(folder: &str, simulations: &[(&str, Simulation)]) {
    let path = format!("{SOURCES}/{folder}/mutations.tsv");
    let table = fs::read_to_string(&path).expect("the table exists");
    let (header, body) = table.split_once('\n').expect("the table has a header");
    let rows: Vec<Row> = body.lines().map(|line| Row::parse(line, simulations)).collect();
    let search = number("ROOKERY_SIM_SEARCH");
    let shown = every_seed(0..rows.len() as u64, |at| Ok((at, rows[at as usize].shown(search))));
    let shown: BTreeMap<u64, (u64, &str)> = shown.into_iter().filter_map(|(at, shown)| Some((at, shown?))).collect();
    let updated = |(line, at): (&str, u64)| shown.get(&at).map_or(line.to_owned(), |shown| rewritten(line, *shown));
    let lines: Vec<String> = body.lines().zip(0..).map(updated).collect();
    let found = format!("{header}\n{}\n", lines.join("\n"));
    if std::env::var_os("ROOKERY_FIX_DOCS").is_some() {
        fs::write(&path, &found).expect("the table can be written");
    } else if found != table {
        // Not by `eprintln!`, of which nothing is seen where a test passes.
        let line = format!(
            "{path} names other seeds than were found: `ROOKERY_FIX_DOCS=1 scripts/sim mutations` writes them\n"
        );
        std::io::stderr().write_all(line.as_bytes()).expect("the terminal is there");
    }
    let unnoticed =
        rows.iter().zip(0..).filter(|(row, at)| row.is_selected() && row.seed.is_some() && !shown.contains_key(at));
    let unnoticed: Vec<&Row> = unnoticed.map(|(row, _)| row).collect();
    assert!(unnoticed.is_empty(), "nothing notices {unnoticed:?}");
}

#[test]
fn the_tables_list_exactly_the_mutations_that_exist() {
    use std::collections::BTreeSet;
    let mut listed = BTreeSet::new();
    for folder in fs::read_dir(SOURCES).unwrap().map(|entry| entry.unwrap().path()) {
        let Ok(table) = fs::read_to_string(folder.join("mutations.tsv")) else { continue };
        assert!(folder.join("mutations.rs").exists(), "no test runs the table in {}", folder.display());
        let names = table.lines().skip(1).flat_map(|line| line.split('\t').next().unwrap().split(' '));
        listed.extend(names.map(str::to_owned));
    }
    let known: BTreeSet<String> = Mistake::all().map(Mistake::name).collect();
    let differing: Vec<_> = listed.symmetric_difference(&known).collect();
    assert!(differing.is_empty(), "in no table, or no mutation: {differing:?}");
}
