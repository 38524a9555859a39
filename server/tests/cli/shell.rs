//! Tests `drey shell` in a pipe, against a real node.

use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use crate::support::command_line::{CommandResult, command, finish};
use crate::support::processes::Cluster;

fn shell(cluster: &Cluster, input: &str) -> CommandResult {
    let mut child = command(cluster.address(0), ["shell"]).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    finish(child)
}

#[test]
fn commands_from_a_pipe_are_run() {
    let cluster = Cluster::start_single();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(cluster.wait_until_settled(0, 1, Duration::from_secs(60)));
    let script = "set greeting \"two\nlines\"\n\nGET greeting\nmget greeting nobody greeting\nincr n\nexit\nget never";
    assert_eq!(shell(&cluster, script).done().text(), "OK\ntwo\nlines\ntwo\nlines\n\ntwo\nlines\n1\n");
    // An error does not end the script, but determines its exit code.
    let failed = shell(&cluster, "incr greeting\nbogus\nget n");
    assert_eq!((failed.code, failed.text()), (Some(5), "1\n"));
    assert!(failed.err.contains("not an integer") && failed.err.contains("unknown command 'bogus'"), "{failed:?}");
    let help = shell(&cluster, "help\nhelp expire").done();
    assert!(help.text().contains("SELECT") && help.text().contains("\nEXPIRE key seconds [NX|XX|GT|LT]\n"), "{help:?}");
    let own = shell(&cluster, "create b\nselect b\ndrey set k v --ttl 1h\nget k\ndrey scan --count\ndrop b").done();
    assert!(own.text().contains("}\nv\n1\n{\"name\":\"b\",\"dropped\":true}"), "{own:?}");
    let history = shell(&cluster, "create past --history 1h\nhistory past").done();
    assert!(history.text().contains(r#"{"bucket":"past","history":{"keep_ms":3600000,"#), "{history:?}");
    assert_eq!(shell(&cluster, "drey get nobody").code, Some(1));
    assert_eq!(shell(&cluster, "multi\nls").code, Some(2));
    assert_eq!(shell(&cluster, "get \"open").code, Some(2));
    assert!(shell(&cluster, "subscribe __keyevent@0__:del").err.contains("use redis-cli"));
}

#[test]
fn an_unreachable_node_is_an_error() {
    let mut child = command("127.0.0.1:1", ["shell"]).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(b"ping\n").unwrap();
    finish(child).failed(4, &["cannot connect", "127.0.0.1:1: Connection refused", "drey start"]);
}
