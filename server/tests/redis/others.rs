//! Tests the commands about other clients and other databases, and those that drey refuses.

use super::server::Server;

#[test]
fn a_client_can_be_unblocked_killed_and_left_without_replies() {
    let server = Server::start();
    let (mut operator, mut worker) = (server.connect(), server.connect());
    let id = worker.request("CLIENT ID")[1..].to_owned();
    operator.check(&format!("CLIENT UNBLOCK {id}"), ":0");
    for (how, reply) in [("", "*-1"), ("ERROR", "-UNBLOCKED~client~unblocked~via~CLIENT~UNBLOCK")] {
        worker.send("BLPOP jobs 0");
        while operator.request(&format!("CLIENT UNBLOCK {id} {how}")) != ":1" {}
        worker.expect(reply);
    }
    worker.check(
        "CLIENT REPLY SKIP\r\nINCR a\r\nINCR a\r\nCLIENT REPLY OFF\r\nINCR a\r\nCLIENT REPLY ON\r\nGET a",
        ":2 +OK $1 3",
    );
    operator.check(&format!("CLIENT KILL ID {id}"), ":1");
    worker.expect_end();
}

#[test]
fn sharded_channels_are_apart_from_the_others() {
    let server = Server::start();
    let (mut publisher, mut subscriber) = (server.connect(), server.connect());
    subscriber.check("PSUBSCRIBE shard-?", "*3 $10 psubscribe $7 shard-? :1");
    subscriber.check("SSUBSCRIBE shard-1", "*3 $10 ssubscribe $7 shard-1 :1");
    publisher.check("PUBSUB SHARDNUMSUB shard-1\r\nPUBSUB CHANNELS shard-*", "*2 $7 shard-1 :1 *0");
    publisher.check("SPUBLISH shard-1 a", ":1");
    publisher.check("EVAL \"return redis.call('SPUBLISH', 'shard-1', 'b')\" 0", ":1");
    subscriber.expect("*3 $8 smessage $7 shard-1 $1 a *3 $8 smessage $7 shard-1 $1 b");
    subscriber.check("SUNSUBSCRIBE", "*3 $12 sunsubscribe $7 shard-1 :0");
    publisher.check("SPUBLISH shard-1 c", ":0");
}

#[test]
fn a_string_moves_to_another_database_with_its_time_to_live() {
    let server = Server::start();
    let mut client = server.connect();
    client.check("SET a 1 EX 1000\r\nSET b 2\r\nRPUSH list 1", "+OK +OK :1");
    client.check(
        "MOVE a 1\r\nMOVE a 1\r\nCOPY b a DB 1\r\nCOPY b b DB 1\r\nMOVE b 1\r\nCOPY b c DB 0",
        ":1 :0 :0 :1 :0 :1",
    );
    client.check("MGET a b c", "*3 $-1 $1 2 $1 2");
    assert!(client.request("MOVE list 1").contains("drey export"));
    assert!(
        client
            .request("EVAL \"redis.call('DEL', 'b') redis.call('COPY', 'c', 'c', 'DB', 1)\" 0")
            .contains("one bucket")
    );
    client.check("EXISTS b list\r\nSELECT 1\r\nMGET a b\r\nPERSIST a", ":2 +OK *2 $1 1 $1 2 :1");
}

#[test]
fn a_refusal_says_what_to_do_instead_and_takes_a_script_back() {
    let server = Server::start();
    let mut client = server.connect();
    assert!(client.request("bgsave").starts_with("-ERR drey does not support BGSAVE: every write is on disk"));
    assert!(client.request("ACL load").starts_with("-ERR drey does not support ACL LOAD: the cluster"));
    assert!(client.request("EVAL \"redis.call('SET', 'a', 1) redis.pcall('SWAPDB', 0, 1)\" 0").contains("drey export"));
    client.check("EXISTS a", ":0");
}
