//! Reduces a plan that breaks an invariant: removes one thing after the other, as long as the same
//! invariant is still broken. Each removal changes the random choices that follow, so each step is
//! tried with the random choices of several seeds.

use crate::driver::DriverKind;
use crate::plan::Plan;
use crate::plan::overrides::{Feature, Overrides};
use crate::run::{Report, run_plan};
use crate::trace::Text;

/// The number of other seeds whose random choices are tried in each step.
const ALTERNATIVE_SEEDS: u64 = 5;
/// The sizes that are tried, in per cent of the present one, the smallest first.
const PER_CENT: &[u64] = &[10, 50, 75, 90];
/// The shortest time with faults. All tried times are multiples of it.
const FAULTS_STEP_MS: u64 = 500;

/// The result of the reduction.
pub struct Shrunk {
    /// The run of the smallest plan that was found. It fails.
    pub report: Report,
    /// The number of runs that it took.
    pub runs: u64,
}

/// Searches for the smallest plan that breaks the same invariant as `whole`, and passes each
/// successful step to `on_step`. Returns `None` if `whole` breaks no invariant.
pub fn shrink(whole: &Plan, driver: DriverKind, mut on_step: impl FnMut(&str)) -> Option<Shrunk> {
    let report = run_plan(whole, driver, Text::None);
    let invariant = report.verdict.as_ref().err()?.law;
    let mut shrinker = Shrinker { whole, driver, invariant, report, runs: 1 };
    loop {
        let mut was_reduced = false;
        for kind in Reduction::ALL {
            // A step is repeated as long as it succeeds.
            while let Some(step) = shrinker.step(*kind) {
                on_step(&step);
                was_reduced = true;
            }
        }
        if !was_reduced {
            return Some(Shrunk { report: shrinker.report, runs: shrinker.runs });
        }
    }
}

/// What a step reduces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reduction {
    FaultsMs,
    Clients,
    Features,
    Spares,
    Nodes,
    Groups,
    Shards,
    Objects,
    Operations,
}

impl Reduction {
    /// The first ones make all later attempts faster.
    const ALL: &'static [Reduction] = &[
        Reduction::FaultsMs,
        Reduction::Clients,
        Reduction::Features,
        Reduction::Spares,
        Reduction::Nodes,
        Reduction::Groups,
        Reduction::Shards,
        Reduction::Objects,
        Reduction::Operations,
    ];
}

struct Shrinker<'a> {
    whole: &'a Plan,
    driver: DriverKind,
    invariant: &'static str,
    /// The run of the smallest plan that fails.
    report: Report,
    runs: u64,
}

impl Shrinker<'_> {
    /// Reduces one thing, if the invariant is still broken then. Returns a description of the step.
    fn step(&mut self, kind: Reduction) -> Option<String> {
        for overrides in self.candidates(kind) {
            let description = difference(&self.report.plan.overrides, &overrides);
            if let Some(report) = self.fails(&overrides) {
                let at_ms = report.verdict.as_ref().err().and_then(|violation| violation.at_ms);
                let at = at_ms.map_or(String::new(), |at_ms| format!(", at {:.3} s", at_ms as f64 / 1000.0));
                self.report = report;
                return Some(format!("{description}: still fails{at}"));
            }
        }
        None
    }

    /// Returns a run with these overrides that breaks the invariant, with the present random
    /// choices or with those of another seed.
    fn fails(&mut self, overrides: &Overrides) -> Option<Report> {
        let others = (1..=ALTERNATIVE_SEEDS).map(|number| Some(self.whole.plan_seed.wrapping_add(number)));
        let present = overrides.chance_of;
        for chance_of in [present].into_iter().chain(others.filter(|other| *other != present)) {
            let plan = Overrides { chance_of, ..overrides.clone() }.apply(self.whole);
            let report = run_plan(&plan, self.driver, Text::None);
            self.runs += 1;
            if report.verdict.as_ref().is_err_and(|violation| violation.law == self.invariant) {
                return Some(report);
            }
        }
        None
    }

    /// Returns the overrides to try, the largest reduction first.
    fn candidates(&self, kind: Reduction) -> Vec<Overrides> {
        let plan = &self.report.plan;
        let overrides = &plan.overrides;
        let clients = &plan.clients;
        match kind {
            Reduction::Features => self.without(),
            Reduction::FaultsMs => {
                let broken_ms = self.report.verdict.as_ref().err().and_then(|violation| violation.at_ms);
                let until_broken = broken_ms.map(|at_ms| at_ms.next_multiple_of(FAULTS_STEP_MS));
                let times = fewer(plan.faults_ms, FAULTS_STEP_MS).into_iter().chain(until_broken);
                let times = times.map(|ms| ms.next_multiple_of(FAULTS_STEP_MS)).filter(|ms| *ms < plan.faults_ms);
                times.map(|ms| Overrides { faults_ms: Some(ms), ..overrides.clone() }).collect()
            }
            Reduction::Spares => sizes(plan.spares, 0, |spares| Overrides { spares, ..overrides.clone() }),
            Reduction::Nodes => sizes(plan.nodes, 1, |nodes| Overrides { nodes, ..overrides.clone() }),
            Reduction::Groups => sizes(plan.groups as usize, 1, |groups| {
                let groups = groups.map(|groups| groups as u32);
                Overrides { groups, ..overrides.clone() }
            }),
            Reduction::Shards => {
                let most = plan.shards.iter().copied().max().unwrap_or(1);
                sizes(most as usize, 1, |shards| {
                    let shards = shards.map(|shards| shards as u32);
                    Overrides { shards, ..overrides.clone() }
                })
            }
            Reduction::Clients => sizes(clients.clients, 1, |clients| Overrides { clients, ..overrides.clone() }),
            Reduction::Objects => {
                // The keyspace uses at most this many.
                let present = clients.objects_max.min(crate::workloads::keyspace::objects_in_use(clients.clients));
                sizes(present, 1, |objects| Overrides { objects, ..overrides.clone() })
            }
            Reduction::Operations => {
                let present = clients.operations_max.min(self.report.operations);
                sizes(present, 1, |operations| Overrides { operations, ..overrides.clone() })
            }
        }
    }

    /// Returns overrides without all remaining parts, without half of them, and without each by
    /// itself.
    fn without(&self) -> Vec<Overrides> {
        let overrides = &self.report.plan.overrides;
        let matters = |feature: &&Feature| {
            let more = Overrides { without: with(&overrides.without, &[**feature]), ..overrides.clone() };
            !overrides.without.contains(feature) && !is_same(&more.apply(self.whole), &self.report.plan)
        };
        let left: Vec<Feature> = Feature::all().iter().filter(matters).copied().collect();
        let halves = left.chunks(left.len().div_ceil(2).max(1)).filter(|half| half.len() > 1);
        let sets = std::iter::once(&left[..]).filter(|all| all.len() > 1).chain(halves).chain(left.chunks(1));
        sets.map(|set| Overrides { without: with(&overrides.without, set), ..overrides.clone() }).collect()
    }
}

fn with(without: &[Feature], more: &[Feature]) -> Vec<Feature> {
    let mut features = [without, more].concat();
    features.sort();
    features
}

/// Returns whether two plans are equal apart from their overrides.
fn is_same(one: &Plan, other: &Plan) -> bool {
    let description = |plan: &Plan| format!("{:?}", Plan { overrides: Overrides::default(), ..plan.clone() });
    description(one) == description(other)
}

/// Returns smaller numbers, down to `least`.
fn fewer(number: u64, least: u64) -> Vec<u64> {
    let mut fewer: Vec<u64> = PER_CENT.iter().map(|per_cent| (number * per_cent / 100).max(least)).collect();
    fewer.insert(0, least);
    fewer.push(number.saturating_sub(1).max(least));
    fewer.retain(|less| *less < number);
    fewer.dedup();
    fewer
}

fn sizes(number: usize, least: u64, change: impl Fn(Option<usize>) -> Overrides) -> Vec<Overrides> {
    fewer(number as u64, least).into_iter().map(|less| change(Some(less as usize))).collect()
}

/// Returns what `other` overrides in addition to `one`, as on the command line.
fn difference(one: &Overrides, other: &Overrides) -> String {
    let new = |feature: &&Feature| !one.without.contains(feature);
    let words = |overrides: &Overrides| {
        let only_numbers = Overrides { without: Vec::new(), ..overrides.clone() };
        only_numbers.to_string().split(" --").skip(1).map(str::to_owned).collect::<Vec<_>>()
    };
    let had = words(one);
    let without: Vec<_> = other.without.iter().filter(new).map(Feature::to_string).collect();
    let mut description: Vec<_> = words(other).into_iter().filter(|word| !had.contains(word)).collect();
    if !without.is_empty() {
        description.insert(0, format!("without {}", without.join(", ")));
    }
    description.join(", ")
}

/// Describes how a plan differs from the whole one, for people.
pub fn differences(whole: &Plan, plan: &Plan) -> Vec<String> {
    let mut lines = Vec::new();
    if !plan.overrides.without.is_empty() {
        let features: Vec<_> = plan.overrides.without.iter().map(Feature::to_string).collect();
        lines.push(format!("without {}", features.join(", ")));
    }
    let shards = |plan: &Plan| u64::from(plan.shards.iter().copied().max().unwrap_or(1));
    let numbers = [
        ("nodes", whole.nodes as u64, plan.nodes as u64),
        ("spares", whole.spares as u64, plan.spares as u64),
        ("groups", whole.groups.into(), plan.groups.into()),
        ("shards at most", shards(whole), shards(plan)),
        ("clients", whole.clients.clients as u64, plan.clients.clients as u64),
        ("ms of faults", whole.faults_ms, plan.faults_ms),
    ];
    let changed = numbers.into_iter().filter(|(_, before, now)| before != now);
    lines.extend(changed.map(|(name, before, now)| format!("{now} {name} instead of {before}")));
    let limits = [
        ("objects in use", whole.clients.objects_max, plan.clients.objects_max),
        ("operations", whole.clients.operations_max, plan.clients.operations_max),
    ];
    let limited = limits.into_iter().filter(|(_, before, now)| before != now);
    lines.extend(limited.map(|(name, _, now)| format!("at most {now} {name}")));
    lines.extend(
        plan.overrides.chance_of.map(|seed| format!("random choices outside the plan are those of seed {seed}")),
    );
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn smaller_numbers_start_with_the_least() {
        assert_eq!(fewer(100, 1), [1, 10, 50, 75, 90, 99]);
        assert_eq!(fewer(5, 1), [1, 2, 3, 4]);
        assert_eq!(fewer(2, 1), [1]);
        assert_eq!(fewer(1, 1), []);
        assert_eq!(fewer(0, 0), []);
    }

    #[test]
    fn a_step_is_described_by_its_new_overrides() {
        let one = Overrides { without: vec![Feature::Kills], nodes: Some(3), ..Overrides::default() };
        let other = Overrides { without: vec![Feature::Partitions, Feature::Kills], nodes: Some(1), ..one.clone() };
        assert_eq!(difference(&one, &other), "without partitions, nodes 1");
        assert_eq!(difference(&one, &one), "");
    }

    #[test]
    fn overrides_without_effect_leave_a_plan_the_same() {
        let plan = Plan::draw(1);
        let without_it = Plan { reshard: 0, ..plan.clone() };
        assert!(is_same(
            &plan,
            &Plan { overrides: Overrides { nodes: Some(9), ..Overrides::default() }, ..plan.clone() }
        ));
        assert!(!is_same(&plan, &without_it));
    }
}
