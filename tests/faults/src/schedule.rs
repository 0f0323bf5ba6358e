//! The fault schedule. The seed determines everything except the target node, which depends on the
//! leaders at that time.
//!
//! A mixture is two faults at once. The campaign is the script `tests/faults/campaign`, which runs
//! every group of faults.

use crate::faults::{Kind, Need};
use anyhow::{Result, bail};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use std::time::Duration;

/// The name that stands for two faults at once.
const MIX: &str = "mix";
/// The name that stands for every default fault.
const ALL: &str = "all";
/// The name that, given alone, stands for a run without faults.
pub const NONE: &str = "none";

/// Long-lived clients lose their connections and their metadata together only when all nodes are
/// down. A run may end long before its round does, so this fault comes early in each round.
const OUTAGE: &str = "kill-all";
const OUTAGE_WITHIN: usize = 6;

/// One turn of the schedule: the faults that are active together.
pub struct Turn<'a> {
    /// One fault, or the two of a mixture.
    pub faults: Vec<&'a Kind>,
    /// The delay between the first and the second fault.
    pub stagger: Duration,
    /// How long the faults last.
    pub hold: Duration,
    /// The pause without faults afterwards.
    pub rest: Duration,
}

/// One entry of a round: the alternative sets of faults, of which its turn picks one at random.
type Card<'a> = Vec<Vec<&'a Kind>>;

/// Yields turns in rounds. Each round shuffles the cards into a deck, and uses every card once.
pub struct Schedule<'a> {
    cards: Vec<Card<'a>>,
    deck: Vec<usize>,
}

impl<'a> Schedule<'a> {
    /// Each entry of `selection` is a fault name, a fault group or `all`, whose faults run one at a
    /// time; two such words joined by `+`, whose faults run in pairs; or `mix`.
    pub fn new(all: &'a [Kind], selection: &[String]) -> Result<Schedule<'a>> {
        Self::build(all, selection, &[ALL, MIX])
    }

    /// Like [`Self::new`], but `all` includes no mixtures. For a run of one round.
    pub fn shortest(all: &'a [Kind], selection: &[String]) -> Result<Schedule<'a>> {
        Self::build(all, selection, &[MIX])
    }

    /// `mixing` has the words of `selection` that add mixtures.
    fn build(all: &'a [Kind], selection: &[String], mixing: &[&str]) -> Result<Schedule<'a>> {
        let mut cards: Vec<Card<'a>> = Vec::new();
        if selection == [NONE] {
            return Ok(Schedule { cards, deck: Vec::new() });
        }
        for word in selection.iter().filter(|word| *word != MIX) {
            match word.split_once('+') {
                Some((first, second)) => cards.push(pairs(&named(all, first)?, &named(all, second)?)),
                None => cards.extend(named(all, word)?.into_iter().map(|kind| vec![vec![kind]])),
            }
            if cards.last().is_some_and(Vec::is_empty) {
                bail!("{word} cannot be at once: they are of one group, or may lose data together");
            }
        }
        if selection.iter().any(|word| mixing.contains(&word.as_str())) {
            let fit: Vec<&Kind> = all.iter().filter(|k| k.mixes()).collect();
            cards.extend(std::iter::repeat_n(pairs(&fit, &fit), (cards.len() / 3).max(1)));
        }
        if cards.is_empty() {
            bail!("no fault was chosen");
        }
        let chosen = || cards.iter().flatten().flatten();
        if chosen().any(|kind| kind.need == Need::SecondDisks)
            && let Some(kind) = chosen().find(|kind| kind.assumes_one_directory())
        {
            bail!("{} assumes one log directory, so it cannot run with log-dirs", kind.name);
        }
        if [Need::Bucket, Need::OldCluster].iter().all(|need| chosen().any(|kind| kind.need == *need)) {
            bail!("the released binary has no tiered storage, so conversion cannot run with tiering");
        }
        Ok(Schedule { cards, deck: Vec::new() })
    }

    /// Whether any turn can have this fault.
    pub fn has(&self, kind: &Kind) -> bool {
        self.cards.iter().flatten().flatten().any(|dealt| dealt.name == kind.name)
    }

    /// The number of turns in a round.
    pub fn round(&self) -> usize {
        self.cards.len()
    }

    /// The next turn. A conversion comes first, and only once.
    pub fn deal(&mut self, random: &mut StdRng) -> Turn<'a> {
        let converts = |card: &mut Card<'a>| card.iter().flatten().any(|kind| kind.need == Need::OldCluster);
        let first = self.cards.extract_if(.., converts).last();
        if first.is_none() && self.deck.is_empty() {
            self.deck.extend(0..self.cards.len());
            self.deck.shuffle(random);
            let is_outage =
                |card: &usize| matches!(&self.cards[*card][..], [turn] if turn.iter().map(|k| k.name).eq([OUTAGE]));
            if let Some(outage) = self.deck.iter().position(is_outage) {
                // Cards are dealt from the end of the deck.
                let early = random.random_range(self.deck.len().saturating_sub(OUTAGE_WITHIN)..self.deck.len());
                self.deck.swap(outage, early);
            }
        }
        let card = first.as_ref().or_else(|| self.deck.pop().map(|card| &self.cards[card]));
        Turn {
            faults: card.and_then(|card| card.choose(random)).cloned().unwrap_or_default(),
            stagger: Duration::from_millis(random.random_range(0..2000)),
            hold: Duration::from_millis(random.random_range(2500..8000)),
            rest: Duration::from_millis(random.random_range(1500..3000)),
        }
    }
}

/// The faults that a word stands for.
fn named<'a>(all: &'a [Kind], word: &str) -> Result<Vec<&'a Kind>> {
    let is_named = |kind: &&Kind| (word == ALL && kind.is_default()) || [kind.name, kind.group].contains(&word);
    let named: Vec<&Kind> = all.iter().filter(is_named).collect();
    if named.is_empty() {
        let mut groups: Vec<&str> = all.iter().map(|k| k.group).collect();
        groups.dedup();
        bail!("no fault {word}: there are all, mix, the groups {}, and single ones (`faults list`)", groups.join(", "));
    }
    Ok(named)
}

/// Every pair of a fault from each list that may be active together.
fn pairs<'a>(first: &[&'a Kind], second: &[&'a Kind]) -> Card<'a> {
    let all = first.iter().flat_map(|a| second.iter().map(move |b| (*a, *b)));
    all.filter(|(a, b)| a.goes_with(b)).map(|(a, b)| if b.precedes(a) { vec![b, a] } else { vec![a, b] }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::faults::catalogue;
    use rand::SeedableRng;

    fn dealt(seed: u64, selection: &[&str], turns: usize) -> Vec<(Vec<&'static str>, Duration)> {
        let all = catalogue();
        let selection: Vec<String> = selection.iter().map(|w| (*w).to_owned()).collect();
        let mut schedule = Schedule::new(&all, &selection).unwrap();
        let mut random = StdRng::seed_from_u64(seed);
        (0..turns)
            .map(|_| schedule.deal(&mut random))
            .map(|turn| (turn.faults.iter().map(|k| k.name).collect(), turn.hold))
            .collect()
    }

    #[test]
    fn the_same_seed_deals_the_same_turns() {
        assert_eq!(dealt(7, &["all"], 40), dealt(7, &["all"], 40));
        assert_ne!(dealt(7, &["all"], 40), dealt(8, &["all"], 40));
    }

    #[test]
    fn every_chosen_fault_comes_once_before_any_comes_twice() {
        let mut names: Vec<_> = dealt(1, &["kill", "loss"], 7).into_iter().flat_map(|(names, _)| names).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), 7, "{names:?}");
    }

    #[test]
    fn even_a_short_run_has_an_outage_of_all_nodes() {
        for seed in 0..20 {
            assert!(dealt(seed, &["all"], OUTAGE_WITHIN).iter().any(|(names, _)| names == &[OUTAGE]), "seed {seed}");
        }
    }

    #[test]
    fn the_shortest_round_of_all_has_each_fault_once() {
        let all = catalogue();
        let mut schedule = Schedule::shortest(&all, &[ALL.to_owned()]).unwrap();
        let random = &mut StdRng::seed_from_u64(1);
        let dealt = (0..schedule.round()).flat_map(|_| schedule.deal(random).faults);
        let mut dealt: Vec<&str> = dealt.map(|kind| kind.name).collect();
        let mut names: Vec<&str> = all.iter().filter(|kind| kind.is_default()).map(|kind| kind.name).collect();
        dealt.sort_unstable();
        names.sort_unstable();
        assert_eq!(dealt, names);
    }

    #[test]
    fn a_conversion_comes_first_and_once() {
        for (turn, (names, _)) in dealt(1, &["log-dirs", "conversion"], 20).into_iter().enumerate() {
            assert_eq!(names[0] == "conversion", turn == 0);
        }
    }

    #[test]
    fn a_mixture_is_of_two_families() {
        let all = catalogue();
        let group = |name: &str| all.iter().find(|k| k.name == name).unwrap().group;
        for (names, _) in dealt(3, &["mix"], 50) {
            assert_eq!(names.len(), 2);
            assert_ne!(group(names[0]), group(names[1]));
        }
    }

    #[test]
    fn a_bad_sector_follows_an_operator_and_precedes_other_faults() {
        let position = |selection| dealt(1, &[selection], 1)[0].0.iter().position(|name| *name == "bad-sector");
        assert_eq!(position("kill+bad-sector"), Some(0));
        assert_eq!(position("reassign+bad-sector"), Some(1));
        assert_eq!(position("bad-sector+reassign"), Some(1));
    }

    #[test]
    fn a_mixture_can_be_selected_by_name() {
        for (names, _) in dealt(3, &["kill-leader+loss-leader"], 5) {
            assert_eq!(names, ["kill-leader", "loss-leader"]);
        }
    }

    #[test]
    fn voters_change_under_every_fault_that_leaves_their_disks() {
        let turns = dealt(3, &["all+voters"], 2000);
        for kind in catalogue().iter().filter(|kind| kind.is_default() && kind.group != "voters") {
            let came = turns.iter().any(|(names, _)| names[0].starts_with("voters") && names[1] == kind.name);
            assert_eq!(came, !["damage", "recovery", "irreversible"].contains(&kind.group), "{}", kind.name);
        }
        assert!(Schedule::new(&catalogue(), &["voters+damage".to_owned()]).is_err());
    }

    #[test]
    fn a_fault_is_chosen_by_its_name_its_group_a_mixture_with_it_and_all() {
        let all = catalogue();
        let hang = all.iter().find(|k| k.name == "disk-hang-leader").unwrap();
        let chosen = |word: &str| Schedule::new(&all, &["clock".to_owned(), word.to_owned()]).unwrap().has(hang);
        for word in ["disk-hang-leader", "disk-hang", "kill-leader+disk-hang-leader", "voters+all", "mix", "all"] {
            assert!(chosen(word), "{word}");
        }
        for word in ["disk-full", "disk-hang-controller", "kill-leader+disk-slow-leader"] {
            assert!(!chosen(word), "{word}");
        }
    }

    const ALL_RUNS: &str = "groups=${GROUPS_OF_FAULTS:-";

    /// The list in the campaign's line that starts with `prefix`.
    fn campaign_runs(prefix: &str) -> Vec<&'static str> {
        let line = include_str!("../campaign").lines().find_map(|line| line.strip_prefix(prefix));
        line.unwrap().trim_end_matches(['}', '"']).split(' ').collect()
    }

    #[test]
    fn the_campaign_secures_half_of_its_runs() {
        let secured = campaign_runs("secured=\"");
        let runs = campaign_runs(ALL_RUNS);
        assert_eq!(runs.iter().filter(|run| secured.contains(run)).count(), runs.len().div_ceil(2));
    }

    #[test]
    fn a_secured_run_of_the_campaign_has_two_directories_and_a_bucket() {
        let all = catalogue();
        let secured = campaign_runs("secured=\"");
        assert!(campaign_runs(ALL_RUNS).iter().filter(|run| secured.contains(run)).any(|run| {
            let selection: Vec<String> = run.split(',').map(str::to_owned).collect();
            let schedule = Schedule::new(&all, &selection).unwrap();
            let needs = |need| all.iter().any(|kind| kind.need == need && schedule.has(kind));
            needs(Need::SecondDisks) && needs(Need::Bucket)
        }));
    }

    #[test]
    fn the_campaign_names_only_existing_groups() {
        let all = catalogue();
        let mut words = Vec::new();
        for run in campaign_runs(ALL_RUNS) {
            let selection: Vec<String> = run.split(',').map(str::to_owned).collect();
            Schedule::new(&all, &selection).unwrap();
            words.extend(selection);
        }
        for kind in &all {
            assert!(words.iter().any(|word| word == kind.group), "no run has {} by itself", kind.name);
        }
    }

    #[test]
    fn a_fault_that_is_not_there_is_refused() {
        assert!(Schedule::new(&catalogue(), &["kil".to_owned()]).is_err());
        assert!(Schedule::new(&catalogue(), &["kill-leader+kil".to_owned()]).is_err());
    }
}
