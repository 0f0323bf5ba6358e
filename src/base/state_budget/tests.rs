//! Admission of new state near the memory limit, and fairness between its holders.
//!
//! A *holder* is the application to which state is attributed. The *reserves* are space above the
//! limit for existing state and for group members.

use super::*;

fn bytes(bytes: usize) -> StateUsage {
    StateUsage { bytes, entries: 1, offsets: 2 }
}

/// Whether `bytes` more are admitted for new state, for existing state and for a member.
fn admitted(budget: &StateBudget, bytes: usize) -> [bool; 3] {
    [Growth::New, Growth::Existing, Growth::Member].map(|growth| budget.admit(growth, bytes, &"g"))
}

#[test]
fn new_state_is_refused_first_and_members_last() {
    let budget = StateBudget::new(StateKind::Groups, 8000);
    let (mut first, mut second) = (budget.account(), budget.account());
    first.set(bytes(7000));
    second.set(bytes(900));
    assert_eq!(budget.usage(), StateUsage { bytes: 7900, entries: 2, offsets: 4 });
    assert_eq!(admitted(&budget, 100), [true, true, true]);
    assert_eq!(admitted(&budget, 101), [false, true, true]);
    assert_eq!(admitted(&budget, 1101), [false, false, true]);
    assert_eq!(admitted(&budget, 2101), [false, false, false]);
    second.set(bytes(50_000));
    assert_eq!(admitted(&budget, 0), [true, true, true]);
    drop(second);
    assert_eq!(budget.usage(), bytes(7000));
}

#[test]
fn the_reserves_begin_above_loaded_state_and_follow_it_down() {
    let budget = StateBudget::new(StateKind::Groups, 8000);
    let mut account = budget.account();
    account.set_loaded(bytes(20_000));
    assert_eq!(admitted(&budget, 1000), [false, true, true]);
    account.set(bytes(12_000));
    account.set(bytes(13_000));
    assert_eq!(admitted(&budget, 1), [false, false, true]);
}

#[test]
fn the_warning_comes_before_the_limit_names_the_setting_and_does_not_flap() {
    let budget = StateBudget::new(StateKind::Producers, 1000);
    let mut account = budget.account();
    let warns = [799, 800, 750, 749, 799].map(|used| {
        account.set(bytes(used));
        budget.warning().is_some()
    });
    assert_eq!(warns, [false, true, true, false, false]);
    account.set(bytes(900));
    let warning = budget.warning().unwrap();
    assert!(warning.contains("90% of producer.state.max.bytes (1000)"), "{warning}");
}

/// Adds state of a new holder until it is refused.
fn leak(budget: &StateBudget, name: &str) -> StateAccount {
    let holder = Holder::named(name);
    let mut account = budget.account_of(holder.clone());
    while budget.admit_for(&holder, Growth::New, 10, &name) {
        account.set(bytes(account.usage().bytes + 10));
    }
    account
}

#[test]
fn leaking_applications_are_refused_and_named_while_another_still_starts() {
    let budget = StateBudget::new(StateKind::Groups, 90_000);
    let leaks = ["first\n", "second", "third"].map(|name| leak(&budget, name));
    assert_eq!(leaks.each_ref().map(|account| account.usage().bytes), [90_000, 10_000, 5630]);
    assert!(budget.admit_for(&Holder::named("other"), Growth::New, 100, &"other"));
    let warning = budget.warning().unwrap();
    assert!(warning.ends_with(r#"held by "first\n" (100%), "second" (11%), "third" (6%)"#), "{warning}");
    drop(leaks);
    assert_eq!(budget.heaviest(3), []);
}

#[test]
fn a_lowered_limit_refuses_only_the_heavy_holder_and_a_raised_one_admits_it() {
    let budget = StateBudget::new(StateKind::Groups, 8000);
    let _state = leak(&budget, "heavy");
    let admitted = || ["heavy", "light"].map(|name| budget.admit_for(&Holder::named(name), Growth::New, 100, &name));
    budget.set_limit(2000);
    assert_eq!(admitted(), [false, true]);
    budget.set_limit(20_000);
    assert_eq!((admitted(), budget.warning()), ([true, true], None));
}

#[test]
fn very_many_holders_count_as_usage_until_their_account_is_dropped() {
    let budget = StateBudget::unlimited(StateKind::Groups);
    let (mut first, mut second) = (budget.account(), budget.account());
    (0..10_000).for_each(|index| first.attribute(&Holder::named(&index.to_string()), 0, 5));
    second.attribute(&Holder::named("7"), 0, 20);
    assert_eq!(budget.held_by(&Holder::named("7")), 25);
    assert!(budget.usage().bytes > 1 << 20);
    drop(first);
    assert_eq!((budget.usage().bytes, budget.heaviest(9)), (0, vec![(Holder::named("7"), 20)]));
}

#[test]
fn a_holder_that_has_filled_the_reserves_does_not_keep_out_a_new_one() {
    let budget = StateBudget::new(StateKind::Groups, 8000);
    let [heavy, new] = ["heavy", "new"].map(Holder::named);
    let mut account = budget.account_of(heavy.clone());
    account.set(bytes(10_000));
    assert_eq!((budget.headroom_for(&heavy, Growth::Member), budget.headroom_for(&new, Growth::New)), (0, 1000));
}

#[test]
fn restarts_do_not_admit_new_holders_without_end() {
    let mut stored = 1;
    for _restart in 0..50 {
        let budget = StateBudget::new(StateKind::Groups, 8000);
        let mut account = budget.account();
        account.set_loaded(bytes(stored));
        stored += budget.headroom_for(&Holder::named("new"), Growth::New);
    }
    assert_eq!(stored, 16_000);
}

#[test]
fn the_heaviest_principal_is_refused_first_until_its_state_is_released() {
    let budget = StateBudget::new(StateKind::Producers, 16_000);
    let mut account = budget.account();
    let [leak, app] = ["leak", "app"].map(Principal::user);
    let mut fill = |principal: &Principal| {
        let before = account.usage().bytes;
        while budget.admit(budget.growth_of_new_id(principal), 100, &"id") {
            budget.charge(principal, 100);
            account.set(bytes(account.usage().bytes + 100));
        }
        account.usage().bytes - before
    };
    assert_eq!([&leak, &Principal::anonymous(), &app].map(&mut fill), [16_000, 0, 2_000]);

    (0..1000).for_each(|n| budget.charge(&Principal::user(&n.to_string()), 1));
    assert_eq!(budget.growth_of_new_id(&leak), Growth::New, "many light principals displace no heavy one");
    account.set(bytes(900));
    assert_eq!(budget.growth_of_new_id(&leak), Growth::Existing);
    account.set_loaded(bytes(32_000));
    assert_eq!(budget.growth_of_new_id(&app), Growth::New, "restarts make no further space");
}
