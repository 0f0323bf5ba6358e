//! Mutation tests: a simulation or a unit test must catch each bug that `mutation!` marks. To
//! plant a mutation is to enable its bug on the current thread.
//!
//! Each crate with simulations has a `mutations.tsv`, and each mutation has a row in one of them.
//! `scripts/sim` runs the rows with a seed, which `make test` leaves out.
//!
//! | seed | caught by | meaning |
//! |---|---|---|
//! | a number | an invariant | the simulation reports a violation; a panic does not count |
//! | a number | `panic: TEXT` | the simulation fails an assertion whose message contains `TEXT` |
//! | `-` | `FILE TEST` | that unit test plants the mutation and checks its effect |
//!
//! The seed must pass without the mutation. Mutations that mask each other share a row, separated
//! by spaces, and are enabled together.
//!
//! A code change may reorder the events of a seed. If the recorded seed misses, the test searches
//! the first `TRIES` seeds and fails only if all miss. `ROOKERY_FIX_DOCS=1` records the seeds
//! that it found. `ROOKERY_SIM_SEARCH=n` searches `n` seeds, also for rows without a seed.
//! `ROOKERY_SIM_ONLY=a,b` runs only the rows of these simulations.
//!
//! To watch a mutation, name it in `ROOKERY_SIM_MUTATIONS` and replay its seed. If one needs a high
//! seed in a cluster simulation, give it a short schedule in
//! `src/rookery/simulation/cluster/directed.rs`.

use super::invariants::Violation;
use super::{every_seed, number};
use parking_lot::Mutex;
use rookery_base::mutation as broker;
use rookery_raft::mutation as raft;
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs one seed.
pub type Simulation = fn(u64) -> Result<(), Violation>;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// The seeds to search in `replicas`. Other simulations cost more, and get a tenth.
const TRIES: u64 = 2_500;

/// A mutation of the broker or of `rookery-raft`.
#[derive(Clone, Copy)]
enum AnyMutation {
    Broker(broker::Mutation),
    Controller(raft::Mutation),
}

impl AnyMutation {
    fn all() -> impl Iterator<Item = AnyMutation> {
        let broker = broker::Mutation::ALL.iter().copied().map(AnyMutation::Broker);
        broker.chain(raft::Mutation::ALL.iter().copied().map(AnyMutation::Controller))
    }

    fn name(self) -> String {
        match self {
            AnyMutation::Broker(mutation) => format!("{mutation:?}"),
            AnyMutation::Controller(mutation) => format!("{mutation:?}"),
        }
    }

    fn plant(self) -> (Option<broker::Planted>, Option<raft::Planted>) {
        match self {
            AnyMutation::Broker(mutation) => (Some(broker::plant(mutation)), None),
            AnyMutation::Controller(mutation) => (None, Some(raft::plant(mutation))),
        }
    }
}

/// Enables the mutations that `ROOKERY_SIM_MUTATIONS` names, until the result is dropped.
pub(super) fn plant_requested() -> impl Sized {
    let names = std::env::var("ROOKERY_SIM_MUTATIONS").unwrap_or_default();
    let find = |name: &str| AnyMutation::all().find(|mutation| mutation.name() == name).expect("the mutation exists");
    names.split_terminator(',').map(find).map(AnyMutation::plant).collect::<Vec<_>>()
}

/// A line of the table.
#[derive(Clone, Debug)]
struct Row {
    mutations: Vec<String>,
    simulation: String,
    simulate: Simulation,
    seed: Option<u64>,
    caught_by: String,
}

/// Returns the table line with its seed and invariant replaced.
fn rewritten(line: &str, (seed, invariant): (u64, &str)) -> String {
    let seed = seed.to_string();
    let mut cells: Vec<&str> = line.split('\t').collect();
    // The columns are: mutations, simulation, seed, caught by, and a description.
    cells[2] = &seed;
    cells[3] = invariant;
    cells.join("\t")
}

impl Row {
    fn parse(line: &str, simulations: &[(&str, Simulation)]) -> Row {
        let cells: Vec<&str> = line.split('\t').collect();
        let [mutations, simulation, seed, caught_by, _] = cells[..] else { panic!("expected five columns: {line}") };
        let known = simulations.iter().find(|(name, _)| *name == simulation);
        Row {
            mutations: mutations.split(' ').map(str::to_owned).collect(),
            simulation: simulation.to_owned(),
            simulate: known.unwrap_or_else(|| panic!("unknown simulation: {line}")).1,
            seed: (seed != "-").then(|| seed.parse().expect("a seed is a number or `-`")),
            caught_by: caught_by.to_owned(),
        }
    }

    /// What catches the mutations at this seed, provided that it passes without them.
    fn breaks(&self, seed: u64) -> Option<&str> {
        let named = AnyMutation::all().filter(|mutation| self.mutations.contains(&mutation.name()));
        let planted: Vec<_> = named.map(AnyMutation::plant).collect();
        let broken = match self.run(seed) {
            Ok(result) => result.err()?.invariant,
            Err(panic) => {
                let expected = self.caught_by.strip_prefix("panic: ")?;
                let formatted = panic.downcast_ref::<String>().map(String::as_str);
                let message = formatted.or_else(|| panic.downcast_ref::<&str>().copied())?;
                message.contains(expected).then_some(self.caught_by.as_str())?
            }
        };
        drop(planted);
        self.passes_unmutated(seed).then_some(broken)
    }

    /// Rows that share a simulation and a seed share this run.
    fn passes_unmutated(&self, seed: u64) -> bool {
        static RESULTS: Mutex<BTreeMap<(String, u64), bool>> = Mutex::new(BTreeMap::new());
        let key = (self.simulation.clone(), seed);
        let known = RESULTS.lock().get(&key).copied();
        let passes = known.unwrap_or_else(|| matches!(self.run(seed), Ok(Ok(()))));
        RESULTS.lock().insert(key, passes);
        passes
    }

    fn run(&self, seed: u64) -> std::thread::Result<Result<(), Violation>> {
        catch_unwind(AssertUnwindSafe(|| (self.simulate)(seed)))
    }

    fn is_selected(&self) -> bool {
        std::env::var("ROOKERY_SIM_ONLY").map_or(true, |only| only.split(',').any(|name| name == self.simulation))
    }

    /// The first seed that catches the mutations, starting with the recorded one, and what breaks.
    fn catching_seed(&self, search: Option<u64>) -> Option<(u64, &str)> {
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
    // `every_seed` serves as a thread pool here: its "seeds" are row numbers.
    let catches = every_seed(0..rows.len() as u64, |at| Ok((at, rows[at as usize].catching_seed(search))));
    let catches: BTreeMap<u64, (u64, &str)> =
        catches.into_iter().filter_map(|(at, catch)| Some((at, catch?))).collect();
    let updated = |(line, at): (&str, u64)| catches.get(&at).map_or(line.to_owned(), |catch| rewritten(line, *catch));
    let lines: Vec<String> = body.lines().zip(0..).map(updated).collect();
    let found = format!("{header}\n{}\n", lines.join("\n"));
    if std::env::var_os("ROOKERY_FIX_DOCS").is_some() {
        fs::write(&path, &found).expect("the table can be written");
    } else if found != table {
        // The harness would hide `eprintln!` in a test that passes.
        let line = format!(
            "{path} names other seeds than were found: `ROOKERY_FIX_DOCS=1 scripts/sim mutations` writes them\n"
        );
        std::io::stderr().write_all(line.as_bytes()).expect("the terminal is there");
    }
    let unnoticed =
        rows.iter().zip(0..).filter(|(row, at)| row.is_selected() && row.seed.is_some() && !catches.contains_key(at));
    let unnoticed: Vec<&Row> = unnoticed.map(|(row, _)| row).collect();
    assert!(unnoticed.is_empty(), "nothing notices {unnoticed:?}");
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// The cells of every row of every table.
    fn all_rows() -> Vec<Vec<String>> {
        let mut rows = Vec::new();
        let crates = fs::read_dir(SOURCES).unwrap().map(|entry| entry.unwrap().path());
        for folder in crates.flat_map(|root| [root.join("simulation"), root]) {
            let Ok(table) = fs::read_to_string(folder.join("mutations.tsv")) else { continue };
            assert!(folder.join("mutations.rs").exists(), "no test runs the table in {}", folder.display());
            rows.extend(table.lines().skip(1).map(|line| line.split('\t').map(str::to_owned).collect::<Vec<_>>()));
        }
        rows
    }

    #[test]
    fn the_tables_list_exactly_the_mutations_that_exist() {
        let listed: BTreeSet<String> = all_rows().iter().flat_map(|row| row[0].split(' ')).map(str::to_owned).collect();
        let known: BTreeSet<String> = AnyMutation::all().map(AnyMutation::name).collect();
        let differing: Vec<_> = listed.symmetric_difference(&known).collect();
        assert!(differing.is_empty(), "in no table, or no mutation: {differing:?}");
    }

    #[test]
    fn a_row_without_a_seed_names_a_test_that_plants_its_mutation() {
        for row in all_rows().iter().filter(|row| row[2] == "-") {
            let (file, test) = row[3].split_once(' ').unwrap_or_else(|| panic!("expected `FILE TEST` in {row:?}"));
            let source = fs::read_to_string(format!("{SOURCES}/../{file}")).unwrap_or_default();
            let Some((before, after)) = source.split_once(&format!("fn {test}()")) else {
                panic!("{file} has no {test}")
            };
            let attributes = before.rsplit("\n\n").next().unwrap();
            let is_test = attributes.contains("#[test]") || attributes.contains("#[tokio::test");
            assert!(is_test && !attributes.contains("#[ignore"), "{test} does not run");
            assert!(!attributes.contains("#[should_panic]"), "{test} accepts any panic");
            let indent = before.rsplit('\n').next().unwrap().trim_end_matches("async ");
            let body = after.split(&format!("\n{indent}}}")).next().unwrap();
            let plants = body.contains("plant(") || body.contains("simulate_and_mutate(");
            let names_all = row[0].split(' ').all(|name| body.contains(&format!("::{name}")));
            assert!(plants && names_all, "{test} does not plant {}", row[0]);
        }
    }

    #[test]
    fn only_the_expected_panic_is_a_catch() {
        let simulate: Simulation = |seed| {
            assert!(seed == 0 && !broker::is(broker::Mutation::AckBeforeFsync), "a record was lost");
            Ok(())
        };
        let catches = |caught_by: &str, seed| {
            let row = Row::parse(&format!("AckBeforeFsync\tfake\t0\t{caught_by}\t"), &[("fake", simulate)]);
            row.breaks(seed).is_some()
        };
        assert!(catches("panic: was lost", 0));
        assert!(!catches("panic: overflow", 0) && !catches("acked_durable", 0));
        assert!(!catches("panic: was lost", 1), "this seed also fails without the mutation");
    }
}
