//! A timeline does not change the run, and covers all parts of it.

use std::collections::BTreeSet;

use drey_sim::driver::DriverKind;
use drey_sim::plan::overrides::Overrides;
use drey_sim::run::report;
use drey_sim::run::run_plan;
use drey_sim::timeline::{EventKind, Filter, Topic, html};
use drey_sim::trace::Text;

#[test]
fn a_timeline_does_not_change_the_run_and_covers_all_hosts() {
    let plan = Overrides::default().plan(3);
    for driver in [DriverKind::Queue, DriverKind::Turmoil] {
        let report = run_plan(&plan, driver, Text::Timeline(Filter::ALL));
        assert_eq!(report.hash, run_plan(&plan, driver, Text::None).hash, "{driver}");
        let events = &report.timeline.events;
        let hosts: BTreeSet<usize> = events.iter().filter_map(|event| event.host).collect();
        assert!((0..=plan.nodes).all(|host| hosts.contains(&host)), "{driver}: {hosts:?}");
        let topics: BTreeSet<Topic> = events.iter().map(|event| event.topic).collect();
        let missing: Vec<_> = Topic::ALL.iter().filter(|topic| !topics.contains(topic)).collect();
        assert_eq!(missing, [&Topic::Broken], "{driver}");
        assert!(events.is_sorted_by_key(|event| event.at_ms));

        // Every received message was sent. Some of the sent ones are lost.
        let sent = events.iter().filter_map(|event| match event.kind {
            EventKind::Sent(to, message_id) => Some((message_id, (event.host, to))),
            _ => None,
        });
        let got = events.iter().filter_map(|event| match event.kind {
            EventKind::Received(from, message_id) => Some((message_id, (Some(from), event.host))),
            _ => None,
        });
        let sent: BTreeSet<_> = sent.map(|(message_id, (from, to))| (message_id, from, Some(to))).collect();
        let got: BTreeSet<_> = got.map(|(message_id, (from, to))| (message_id, from, to)).collect();
        assert!(got.len() > 1_000 && got.is_subset(&sent), "{driver}: {:?}", got.difference(&sent).next());
        assert!(got.len() < sent.len(), "{driver}");
    }
}

#[test]
fn a_failure_shows_the_invariant_the_last_events_and_the_command() {
    // In some seeds, a node is lost so early that hardly anything happened before.
    let words = ["Append", "committed", "applied"];
    let tells = |seed| {
        let plan = Overrides { disks_lie: true, ..Overrides::default() }.plan(seed);
        let failed = run_plan(&plan, DriverKind::Queue, Text::None);
        let said = report::failure(&failed).filter(|said| words.iter().all(|word| said.contains(word)))?;
        Some((seed, plan, failed, said))
    };
    let (seed, plan, failed, said) = (0..10).find_map(tells).expect("disks lie, and reports tell of it");
    let violation = failed.verdict.expect_err("disks lie");
    let lines: Vec<&str> = said.lines().collect();
    assert_eq!(lines[0], format!("seed {seed} breaks an invariant: {}", violation.law));
    assert!(lines.iter().all(|line| line.chars().count() < 260), "{said}");
    assert!(said.lines().count() < 140, "{said}");
    let titles = lines.iter().find(|line| line.contains("| clients")).expect("a row of titles");
    assert!((1..=plan.nodes).all(|node| titles.contains(&format!("| n{node}"))), "{titles}");
    assert!(said.contains(&format!("-- run --seed {seed} --driver queue --disks-lie")), "{said}");
}

#[test]
fn an_html_page_needs_no_other_file() {
    let plan = Overrides { disks_lie: true, faults_ms: Some(5_000), ..Overrides::default() }.plan(0);
    let page = html::page(&run_plan(&plan, DriverKind::Queue, Text::Timeline(Filter::ALL)));
    assert!(!page.contains("{{"), "nothing is left to be filled in");
    assert!(["src=", "href=", "http:", "https:", "import "].iter().all(|elsewhere| !page.contains(elsewhere)));
    assert_eq!(page.matches("</script>").count(), 2);
}
