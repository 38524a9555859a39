//! Tests `CLIENT TRACKING`. That a client gets no message is shown by the next one that it gets.

use super::cluster::{connect, start};
use super::server::{Client, Server};

fn tracking(server: &Server, options: &str) -> Client {
    let mut client = server.connect();
    client.send("HELLO 3");
    while client.line() != "modules" {}
    client.expect("*0");
    client.check(&format!("CLIENT TRACKING ON {options}"), "+OK");
    client
}

fn expect_invalidation(client: &mut Client, key: &str) {
    client.expect(&format!(">2 $10 invalidate *1 ${} {key}", key.len()));
}

#[test]
fn a_key_is_invalidated_once_after_each_read() {
    let server = Server::start();
    let (mut client, mut writer) = (tracking(&server, ""), server.connect());
    client.check("GET other", "_");
    writer.check("SET a 1\r\nHSET h f 1", "+OK :1");
    client.check("GET a\r\nHGET h f", "$1 1 $1 1");
    writer.check("SET unread 1\r\nINCR a", "+OK :2");
    expect_invalidation(&mut client, "a");
    writer.check("INCR a", ":3");
    writer.check("PEXPIRE h 1", ":1");
    expect_invalidation(&mut client, "h");
    // The client's own write is told before anything else.
    client.check("GET a", "$1 3");
    client.check("DEL a", ":1");
    client.send("PING");
    expect_invalidation(&mut client, "a");
    client.expect("+PONG");
    writer.check("FLUSHDB", "+OK");
    client.expect(">2 $10 invalidate _");
}

#[test]
fn options_choose_the_keys() {
    let server = Server::start();
    let mut writer = server.connect();
    let mut by_prefix = tracking(&server, "BCAST PREFIX user: PREFIX b");
    let (mut opts_in, mut opts_out) = (tracking(&server, "OPTIN"), tracking(&server, "OPTOUT"));
    opts_in.check("GET a\r\nCLIENT CACHING YES\r\nGET b\r\nGET c", "_ +OK _ _");
    let mut in_multi = tracking(&server, "OPTIN");
    in_multi.check("MULTI\r\nCLIENT CACHING YES\r\nGET b\r\nEXEC\r\nGET a", "+OK +QUEUED +QUEUED *2 +OK _ _");
    let mut after_ping = tracking(&server, "OPTOUT");
    after_ping.check("CLIENT CACHING NO\r\nPING\r\nGET b", "+OK +PONG _");
    opts_out.check("CLIENT CACHING NO\r\nMULTI\r\nGET c\r\nGET a\r\nEXEC\r\nGET b", "+OK +OK +QUEUED +QUEUED *2 _ _ _");
    for key in ["a", "c", "b"] {
        writer.check(&format!("SET {key} 1"), "+OK");
    }
    [&mut by_prefix, &mut opts_in, &mut opts_out, &mut in_multi, &mut after_ping]
        .into_iter()
        .for_each(|client| expect_invalidation(client, "b"));
    // A client that waits for elements still gets its messages.
    by_prefix.send("BLPOP jobs 0");
    writer.check("SET user:1 1", "+OK");
    expect_invalidation(&mut by_prefix, "user:1");
    assert!(writer.request("CLIENT TRACKING ON BCAST PREFIX a PREFIX ab").contains("overlaps"));
}

#[tokio::test]
async fn a_subscriber_gets_the_invalidations_for_writes_on_another_node() {
    let cluster = start().await;
    let (mut client, mut subscriber) = (connect(&cluster, 1), connect(&cluster, 1));
    let redirect = format!("CLIENT TRACKING ON REDIRECT {}", &subscriber.request("CLIENT ID")[1..]);
    subscriber.request("SUBSCRIBE __redis__:invalidate");
    assert_eq!(connect(&cluster, 2).request(&redirect), "-ERR The client ID you want redirect to does not exist");
    assert_eq!(client.request(&redirect), "+OK");
    assert_eq!(client.request("GET a"), "1");
    cluster.command(2, &["set", "a", "2"]);
    assert_eq!(subscriber.reply(), "message __redis__:invalidate a");

    cluster.command(0, &["create", "cache"]);
    assert_eq!([client.request("SELECT cache"), client.request("GET a")], ["+OK", "$-1"]);
    cluster.command(0, &["drop", "cache"]);
    assert_eq!(subscriber.reply(), "message __redis__:invalidate $-1");
}

#[test]
fn a_key_that_a_script_reads_without_declaring_it_is_not_cached() {
    let server = Server::start();
    let mut client = tracking(&server, "");
    client.check("EVAL_RO \"redis.call('GET', KEYS[1]) return redis.call('EXISTS', 'hidden')\" 1 declared", ":0");
    expect_invalidation(&mut client, "hidden");
    server.connect().check("SET declared 1", "+OK");
    expect_invalidation(&mut client, "declared");
}
