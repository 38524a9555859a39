//! Tests which certificates and nodes get the rights of members.

use std::process::Command;
use std::time::Duration;

use crate::support::command_line::{CommandResult, Home};
use crate::support::http::Client;
use crate::support::processes::Cluster;
use crate::support::site::{Site, until};

const WITHIN: Duration = Duration::from_secs(40);

/// A certificate authority whose certificates are all valid for both servers and clients.
struct Authority(Home);

impl Authority {
    fn new() -> Authority {
        let home = Home::new();
        home.drey("cert ca").done();
        Authority(home)
    }

    /// Issues a certificate, or renews it. Returns the options that use it.
    fn issue(&self, name: &str) -> Vec<String> {
        self.issue_with(name, &format!("/CN={name}"), "")
    }

    fn issue_with(&self, file: &str, subject: &str, further_names: &str) -> Vec<String> {
        let line = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -CA ca.crt -CAkey ca.key -days 30 -subj \
             {subject} -keyout {file}.key -out {file}.crt -addext basicConstraints=CA:FALSE -addext \
             extendedKeyUsage=serverAuth,clientAuth -addext subjectAltName=IP:127.0.0.1{further_names}"
        );
        let made = Command::new("openssl").args(line.split(' ')).current_dir(self.0.path("")).output().unwrap();
        assert!(made.status.success(), "{made:?}");
        let path = |name: String| self.0.path(&name).to_str().unwrap().to_owned();
        let files = [
            ("--tls-ca", "ca.crt".into()),
            ("--tls-cert", format!("{file}.crt")),
            ("--tls-key", format!("{file}.key")),
        ];
        files.into_iter().flat_map(|(option, name)| [option.to_owned(), path(name)]).collect()
    }

    fn run(&self, cluster: &Cluster, node: usize, holder: &str, line: &str) -> CommandResult {
        let tls = format!("--tls-ca ca.crt --tls-cert {holder}.crt --tls-key {holder}.key");
        self.0.drey(&format!("--server {} --timeout 30s --output text {tls} {line}", cluster.address(node)))
    }
}

fn words<'a>(options: &'a [String], more: &[&'a str]) -> Vec<&'a str> {
    options.iter().map(String::as_str).chain(more.iter().copied()).collect()
}

#[test]
fn only_founders_and_admitted_nodes_have_the_rights_of_members() {
    let authority = Authority::new();
    // Each founder has its own certificate, whose name is not that of the node.
    let mut cluster = Cluster::start_some(0, &[]);
    for node in 0..3 {
        cluster.set_founder_options(node, &words(&authority.issue(&format!("host-{node}")), &[]));
        cluster.start_node(node);
    }
    cluster.wait_until_listening(0);
    let run = |cluster: &Cluster, holder: &str, line: &str| authority.run(cluster, 0, holder, line);
    run(&cluster, "host-0", "token create root --admin").done();
    let are_stored = |listed: &str| (0..3).all(|node| listed.contains(&format!("admitted node: host-{node}")));
    until("the founders are admitted", || are_stored(run(&cluster, "host-0", "token ls").text()));
    assert!(!run(&cluster, "host-1", "cluster").text().contains("server certificate"));

    let stranger = authority.issue("stranger");
    assert!(run(&cluster, "stranger", "set k v").err.contains("has no rights"));
    let seed = cluster.address(0).to_owned();
    let new = cluster.join_with("n4", &seed, &words(&stranger, &[]));
    assert_ne!(cluster.wait_for_exit(new, WITHIN), Some(0));
    assert!(cluster.log(new).contains("`drey admit stranger`"), "{}", cluster.log(new));
    run(&cluster, "host-0", "admit --certificate stranger.crt").done();
    assert!(run(&cluster, "host-0", "token create stranger --admin").err.contains("is admitted as"));
    authority.issue("stranger");
    cluster.start_node(new);
    until("the node has joined", || authority.run(&cluster, new, "host-2", "set k v").code == Some(0));

    cluster.kill(2);
    cluster.wipe(2);
    cluster.set_founder_options(2, &words(&authority.issue("wiki"), &[]));
    cluster.start_node(2);
    until("another server answers at the member's address", || cluster.log(0).contains("not known as the member"));
    for line in ["get k", "token create mine --admin"] {
        assert!(run(&cluster, "wiki", line).err.contains("has no rights"), "{line}");
    }

    cluster.kill(2);
    cluster.wipe(2);
    cluster.set_founder_options(2, &words(&authority.issue("host-2"), &["--replace-lost"]));
    cluster.start_node(2);
    until("the lost member is replaced", || authority.run(&cluster, 2, "stranger", "get k").code == Some(0));
}

#[test]
fn a_server_certificate_has_no_more_rights_than_its_token_or_its_identity() {
    let authority = Authority::new();
    let start = || Cluster::start_single_with(&words(&authority.issue("n1"), &[]));
    let old = start();
    let run = |cluster: &Cluster, holder: &str, line: &str| authority.run(cluster, 0, holder, line);
    run(&old, "n1", "set secret v").done();
    authority.issue("team");
    for line in ["get secret", "token create intruder --admin"] {
        assert_ne!(run(&old, "team", line).code, Some(0), "before the first token: {line}");
    }
    authority.issue("guest");
    authority.issue_with("pod", "/O=SPIRE", ",URI:spiffe://example.org/ns/shop/sa/web");
    for line in [
        "token create root --admin",
        "token create team --certificate",
        "token revoke team",
        "token create guest --certificate --expires 1ms",
        "token create spiffe://example.org/ns/shop/sa/web --certificate --grant default:read",
    ] {
        run(&old, "n1", line).done();
    }
    authority.0.write("app", run(&old, "n1", "token create app --grant default:read").done().text());
    authority.0.write("unknown", "unknown");
    assert!(run(&old, "n1", "--token-file app set secret w").err.contains("app has no grant"));
    assert!(run(&old, "n1", "--token-file app token ls").err.contains("no administrator"));
    assert!(run(&old, "n1", "--token-file unknown get secret").err.contains("unknown or revoked"));
    run(&old, "n1", "backup save all.drey").done();

    let new = start();
    run(&new, "n1", "backup restore all.drey").done();
    for cluster in [&old, &new] {
        assert_eq!(
            ["team", "guest", "pod"].map(|holder| run(cluster, holder, "get secret").code == Some(0)),
            [false, false, true]
        );
        assert!(run(cluster, "pod", "set secret w").err.contains("sa/web has no grant"));
    }
}

#[test]
fn a_node_joins_a_cluster_without_a_secret_with_a_token() {
    let mut site = Site::start(&[]);
    let seed = site.address().to_owned();
    let refused = site.cluster.join("n2");
    assert_ne!(site.cluster.wait_for_exit(refused, WITHIN), Some(0));
    assert!(site.cluster.log(refused).contains("--token-file"), "{}", site.cluster.log(refused));
    let standalone = site.cluster.add_single("n3");
    let invitation = site.run(&site.root, &format!("join n3 {}", site.cluster.address(standalone)));
    assert!(invitation.err.contains("--token-file"), "{invitation:?}");

    let file = site.home.path("root");
    site.node = site.cluster.join_with("n4", &seed, &["--token-file", file.to_str().unwrap()]);
    until("the new member serves", || site.run(&site.root, "set k v").code == Some(0));
}

#[test]
fn the_first_token_names_the_members_that_have_missed_it() {
    let mut cluster = Cluster::start();
    crate::support::server::run(cluster.wait_until_founded(WITHIN));
    cluster.command(0, &["set", "k", "v"]);
    cluster.kill(2);
    let created = Home::new().drey(&format!("--server {} --timeout 30s token create root --admin", cluster.address(0)));
    assert!(created.text().starts_with("drey_") && created.text().lines().count() == 1, "{created:?}");
    assert!(created.err.contains("have not confirmed the first token: n3\n"), "{created:?}");
}

#[test]
fn a_member_that_has_missed_the_first_token_serves_nobody_without_one() {
    let mut cluster = Cluster::start();
    crate::support::server::run(cluster.wait_until_founded(WITHIN));
    cluster.command(2, &["set", "k", "v"]);
    until("the member has the key", || cluster.command(2, &["get", "k", "--local"])["value"] == "v");
    cluster.stop(2);
    let mut site = Site { cluster, home: Home::new(), root: String::new(), node: 0 };
    let created = site.home.drey(&format!("--server {} --timeout 30s token create root --admin", site.address()));
    assert_eq!(created.code, Some(0), "{created:?}");
    site.cluster.kill(0);
    site.cluster.kill(1);
    site.cluster.start_node(2);
    site.cluster.wait_until_listening(2);
    let address = site.cluster.address(2).parse().unwrap();
    let read = || Client::connect_at_once(address).get("/v1/buckets/default/keys/k?read=local");
    assert!(read().error(503, "not_ready").contains("not reachable: n1"));
    site.cluster.start_node(0);
    until("the member has caught up", || {
        let status = read().status;
        assert_ne!(status, 200);
        status == 401
    });
}
