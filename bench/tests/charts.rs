//! Tests of the report of a run, and of the charts of a comparison.

use drey_bench::{Error, LoadArgs, PlotsArgs, plots, run};

use crate::fake_server::{Behaviour, FakeServer};

fn against(server: &FakeServer) -> LoadArgs {
    let endpoints = vec![server.endpoint.clone()];
    LoadArgs { endpoints, clients: 8, key_count: 100, value_size: 32, preload: true, ..LoadArgs::default() }
}

#[test]
fn a_report_is_one_page_with_charts() {
    let directory = tempfile::tempdir().unwrap();
    let server = FakeServer::start(Behaviour::default());
    let path = directory.path().join("bench.html");
    run(LoadArgs { operations: Some(500), puts: 50, report: Some(path.clone()), ..against(&server) }).unwrap();
    let page = std::fs::read_to_string(path).unwrap();
    for part in ["Throughput over time", "Latency by percentile", "Slowest operation", "<td>puts</td>", "<td>gets</td>"]
    {
        assert!(page.contains(part), "no {part}");
    }
    assert!(!page.contains("{{") && !page.contains("NaN"));
    let other_files = ["src=", "href=", "url(", "@import"].iter().filter(|link| page.contains(**link)).count();
    assert_eq!(other_files, 0, "the page must not load other files");
}

#[test]
fn a_wrong_report_path_fails_before_the_run() {
    let server = FakeServer::start(Behaviour::default());
    let report = Some("/nonexistent/bench.html".into());
    let error = run(LoadArgs { report, operations: Some(5), ..against(&server) }).unwrap_err();
    assert!(error.to_string().contains("/nonexistent/bench.html"), "{error}");
    assert_eq!(server.seen().puts, 0);
}

#[test]
fn charts_show_each_system_from_few_clients_to_many() {
    let directory = tempfile::tempdir().unwrap();
    let server = FakeServer::start(Behaviour::default());
    let mut lines = String::new();
    for (system, clients) in [("drey", 1), ("drey", 10), ("etcd", 1), ("etcd", 10)] {
        let summary = run(LoadArgs { clients, operations: Some(50), ..against(&server) }).unwrap().to_json();
        lines += &format!("{{\"repetition\":0,\"system\":\"{system}\",\"row\":\"\",{}\n", &summary[1..]);
    }
    let results = directory.path().join("runs.jsonl");
    std::fs::write(&results, &lines).unwrap();
    let args = PlotsArgs { results: results.clone(), directory: directory.path().to_owned() };
    let charts = plots(&args).unwrap();
    let names: Vec<_> = charts.iter().map(|path| path.file_name().unwrap().to_str().unwrap()).collect();
    assert_eq!(names, ["puts-throughput.svg", "puts-latency.svg"], "there were no gets");
    let chart = std::fs::read_to_string(&charts[0]).unwrap();
    assert_eq!(chart.matches("<circle").count(), 4);
    assert!(chart.contains(">drey<") && chart.contains(">etcd<") && chart.contains("10 clients: "));

    std::fs::write(&results, "{}\n").unwrap();
    assert!(matches!(plots(&args), Err(Error::Usage(why)) if why.contains("line 1")));
}
