//! Tests that an identity stays in its home, and that a tenant stays within its quota.

use serde_json::json;

use crate::support::command_line::Home;
use crate::support::processes::Cluster;
use crate::support::site::Site;

#[test]
fn no_change_of_a_grant_or_a_role_moves_an_identity() {
    let site = Site::start(&[]);
    site.admin("role create team --grant of-role:write");
    let programs = [
        ("own", site.token("token create own --grant own:write"), ["own", "own"]),
        ("of-role", site.token("token create of-role --role team"), ["of-role", "of-role"]),
        ("anywhere", site.token("token create anywhere --grant *:write"), ["etcd", "consul"]),
        ("both", site.token("token create both --grant consul:write --grant etcd:write"), ["etcd", "consul"]),
    ];
    let late = site.token("token create late");
    for change in ["role update team --grant etcd:read", "token update late --grant first:write"] {
        site.admin(change);
    }
    for (name, token, [of_etcd, of_consul]) in programs.into_iter().chain([("late", late, ["first", "first"])]) {
        for change in ["--grant other:write", "--grant etcd/shared:read --grant consul/shared:read", "--role team"] {
            let shown = site.admin(&format!("token update {name} {change}")).remove(0);
            assert_eq!(shown["home"], json!({ "etcd": of_etcd, "consul": of_consul }), "{name} {change}");
        }
        assert_eq!([site.etcd_put(&token, "e", name).status, site.consul_put(&token, "c", name).status], [200; 2]);
        assert_eq!([site.value(of_etcd, "e"), site.value(of_consul, "c")], [Some(name.into()), Some(name.into())]);
    }
}

#[test]
fn a_request_moves_an_identity_with_its_database() {
    let site = Site::start(&[]);
    let token = site.token("token create app --grant a:write --grant b:write --redis-home");
    site.admin("create a");
    site.admin("create b");
    let mut redis = site.redis(&token);
    assert_eq!(redis.request("SET k in-a"), "+OK");
    assert_eq!(site.admin("token update app --home b")[0]["home"], json!({"etcd": "b", "consul": "b", "redis": "b"}));
    assert_eq!(redis.request("SET k in-b"), "+OK");
    assert_eq!([site.value("a", "k"), site.value("b", "k")], [Some("in-a".into()), Some("in-b".into())]);
    site.admin("token update app --redis-home=default");
    assert!(redis.request("GET k").starts_with("-NOPERM"));
    assert!(site.run(&site.root, "token create nowhere --redis-home").err.contains("no home yet"));
}

#[test]
fn a_tenant_has_its_bucket_in_every_protocol() {
    let site = Site::start(&[]);
    let tenant = site.admin("tenant create shop --max-bytes 1MiB").remove(0);
    let token = tenant["token"].as_str().unwrap();
    assert_eq!(tenant["settings"]["REDIS_URL"], format!("redis://shop:{token}@{}/0", site.address()));
    let mut redis = site.redis(&format!("shop {token}"));
    assert_eq!([redis.request("SELECT 0"), redis.request("SET r 1")], ["+OK", "+OK"]);
    assert_eq!(site.etcd_get(token, "r").as_deref(), Some("1"));
    assert_eq!([site.etcd_put(token, "e", "2").status, site.consul_put(token, "c", "3").status], [200; 2]);
    assert_eq!(redis.request("MGET r e c"), "1 2 3");
    assert!(redis.request("INFO keyspace").contains("db0:keys=3,") && redis.request("CLIENT INFO").contains(" db=0 "));
    assert_eq!(site.value("default", "r"), None);
    assert!(site.run(&site.root, "tenant create shop --max-bytes 1MiB").err.contains("exists already"));

    let jobs = site.token("tenant create queue --max-bytes 1MiB");
    assert_eq!(site.http(&jobs, "POST /v3/cluster/member/list", "{}").status, 200);
    assert_eq!(site.redis(&jobs).request("LPUSH queue job"), ":1", "a call without keys begins no history");

    let state = site.token("tenant create state --max-bytes 1MiB --redis-bucket jobs");
    assert_eq!(site.consul_get(&state, "c"), None);
    assert_eq!(site.consul_put(&state, "c", "4").status, 200);
    assert_eq!(site.redis(&state).request("LPUSH queue job"), ":1");
    site.admin("set jobs k v");
    site.admin("token revoke state");
    assert!(site.run(&site.root, "tenant create jobs --max-bytes 1MiB").err.contains("is in use"));
}

#[test]
fn a_bound_quota_cannot_be_escaped() {
    let site = Site::start(&[]);
    let token = site.token("tenant create shop --max-bytes 2KiB");
    for line in
        ["update shop --max-bytes none", "update shop --max-bytes 1GiB", "drop shop", "update shop --no-bind-quota"]
    {
        assert!(site.run(&token, line).err.contains("permission_denied"), "{line}");
    }
    for line in ["update shop --ttl 1h", "create shop --if-not-exists"] {
        assert_eq!(site.run(&token, line).code, Some(0), "{line}");
    }
    // The rule `~*` gives other users all numbered databases.
    assert_eq!(site.redis(&site.root).request("ACL SETUSER shop ~*"), "+OK");
    let mut redis = site.redis(&token);
    assert!(redis.request("SELECT 1").contains("only the database 0"));
    assert_eq!(redis.request("SET k v"), "+OK");
    for escape in ["MOVE k 1", "COPY k k DB 1"] {
        assert!(redis.request(escape).starts_with("-NOPERM"), "{escape}");
    }
    assert!(redis.request(&format!("SET large {}", "x".repeat(4_000))).starts_with("-OOM"));
    site.admin("set default kept v");
    assert_eq!([redis.request("FLUSHALL"), redis.request("DBSIZE")], ["+OK", ":0"]);
    assert_eq!(site.value("default", "kept").as_deref(), Some("v"));

    site.admin("drop shop");
    assert_eq!([site.etcd_put(&token, "k", "v").status, site.consul_put(&token, "k", "v").status], [403; 2]);
    assert!(site.run(&token, "create shop --if-not-exists").err.contains("is bound"));
}

#[test]
fn two_redis_servers_move_in_with_their_acl_files() {
    let site = Site::start(&[]);
    for name in ["a", "b"] {
        site.admin(&format!("create {name}"));
        let users = format!(
            "\u{feff}user default on nopass ~* +@all\r\n\r\nuser app-{name}  on >pw ~* &* +@all -@dangerous\r\n"
        );
        site.home.write("users.acl", users);
        assert_eq!(site.admin(&format!("import --users --as-home {name} users.acl"))[0]["users"], 1);
        assert_eq!(site.redis(&format!("app-{name} pw")).request(&format!("SET k {name}")), "+OK");
    }
    assert_eq!([site.value("a", "k"), site.value("b", "k")], [Some("a".into()), Some("b".into())]);
    assert!(site.run(&site.root, "import --users --as-home a users.acl").text().contains("has another home"));
    site.home.write("users.acl", "user ok on\nrequirepass secret\n");
    let refused = site.run(&site.root, "import --users users.acl").err;
    assert!(refused.contains("line 2") && !refused.contains("secret"), "{refused}");
}

#[test]
fn the_tenants_and_issuers_of_an_earlier_backup_still_work() {
    let (pod, root) = include_str!("../../../tests/compat/tenants.txt").trim().split_once('\n').unwrap();
    let site = Site { cluster: Cluster::start_single_with(&[]), home: Home::new(), root: root.to_owned(), node: 0 };
    site.wait_for_format();
    site.home.write("earlier.drey", include_bytes!("../../../tests/compat/tenants.drey"));
    site.home.drey(&format!("--server {} backup restore earlier.drey", site.address())).done();
    let mut tenant = site.connect();
    assert_eq!([tenant.request("AUTH shop \"an old password\""), tenant.request("GET k")], ["+OK", "v"]);
    assert_eq!(site.redis(pod).request("GET k"), "v");
    assert!(site.run(pod, "update shop --max-bytes none").err.contains("is bound"));
    assert_eq!(site.admin("admit n9")[0]["changed"], false);
    assert!(site.run(root, "admit former").err.contains("was the name of an identity"));
}
