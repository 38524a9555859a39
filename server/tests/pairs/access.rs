//! The pairs of identities, homes and issuers with each procedure. Every procedure must carry all of them.

use crate::support::processes::Cluster;
use crate::support::provider::{Provider, now_s};
use crate::support::site::{Site, until};

/// A cluster that has each state, and the credentials for it.
struct Scene {
    site: Site,
    provider: Provider,
    moved: String,
    tenant: String,
    revoked: String,
    /// The headers of a session that was logged out of.
    closed_session: String,
    /// A token of an issuer's key that was withdrawn, and is in its file again.
    of_withdrawn_key: String,
}

type Probe = fn(&Scene) -> bool;

/// Each state, with the behavior that shows it.
const STATES: [(&str, Probe); 11] = [
    ("a password", |scene| scene.site.connect().request("AUTH shop pw") == "+OK"),
    ("a home that a change of grants has kept", |scene| scene.site.etcd_get(&scene.moved, "k").is_some()),
    ("a chosen home", |scene| scene.site.consul_get(&scene.tenant, "k").is_some()),
    ("a database 0", |scene| scene.site.redis(&scene.tenant).request("GET k") == "v"),
    ("a bound quota", |scene| scene.site.run(&scene.tenant, "update shop --max-bytes none").err.contains("is bound")),
    ("a full tenant", |scene| scene.site.consul_put(&scene.tenant, "large", &"x".repeat(5_000)).status != 200),
    ("an issuer that is down", |scene| scene.site.etcd_get(&scene.provider.token("pod"), "k").is_some()),
    ("an admitted node", |scene| scene.site.run(&scene.site.root, "admit n9").json()["changed"] == false),
    ("a logout", |scene| scene.site.request("GET /v1/buckets", &scene.closed_session, "").status == 401),
    ("a withdrawn key", |scene| scene.site.http(&scene.of_withdrawn_key, "GET /v1/buckets", "").status == 401),
    ("a revoked name", |scene| {
        let is_refused = scene.site.http(&scene.revoked, "GET /v1/buckets", "").status == 401;
        is_refused && scene.site.run(&scene.site.root, "admit former").err.contains("was the name of an identity")
    }),
];

/// Creates an issuer whose file loses its key, and then has it again. Returns a token of that key.
fn withdraw_key(site: &Site) -> String {
    let provider = Provider::start();
    let keys = serde_json::json!({ "keys": [provider.key.public()] }).to_string();
    site.home.write("keys.json", &keys);
    site.admin(&format!("issuer create filed --url {} --audience drey --keys-file keys.json", provider.url));
    site.admin("issuer allow filed --claim sub=pod --role pods");
    let token = provider.token("pod");
    assert_eq!(site.http(&token, "GET /v1/buckets", "").status, 200);
    site.home.write("keys.json", r#"{"keys": []}"#);
    until("the key is withdrawn", || site.http(&token, "GET /v1/buckets", "").status == 401);
    site.home.write("keys.json", &keys);
    token
}

impl Scene {
    fn start() -> Scene {
        let site = Site::start(&[]);
        let provider = Provider::start();
        site.home.write("password", "pw");
        let tenant = site.token("tenant create shop --max-bytes 4KiB --password-file password");
        let moved = site.token("token create moved --grant first:write");
        let revoked = site.token("token create former --admin");
        assert_eq!([site.consul_put(&tenant, "k", "v").status, site.etcd_put(&moved, "k", "v").status], [200; 2]);
        for line in [
            "token update moved --grant etcd:read",
            "token revoke former",
            "admit n9",
            "role create pods --grant shop:read",
            &format!("issuer create idp --url {} --audience drey", provider.url),
            "issuer allow idp --claim sub=pod --role pods",
        ] {
            site.admin(line);
        }
        provider.published.lock().unwrap().is_down = true;
        let closed_session = site.log_in(&tenant);
        assert_eq!(site.request("POST /logout", &closed_session, "").status, 200);
        let of_withdrawn_key = withdraw_key(&site);
        Scene { site, provider, moved, tenant, revoked, closed_session, of_withdrawn_key }
    }

    fn judge(&self) {
        until("the node serves", || self.site.run(&self.site.root, "ls").code == Some(0));
        let lost: Vec<_> = STATES.iter().filter(|(_, probe)| !probe(self)).map(|(name, _)| name).collect();
        assert!(lost.is_empty(), "lost: {lost:?}");
    }

    fn restore_into_new_cluster(&mut self, source: &str) {
        self.site.cluster = Cluster::start_single();
        self.site.wait_for_format();
        self.site.admin(&format!("backup restore {source}"));
    }

    fn join(&mut self) -> usize {
        let (seed, token) = (self.site.address().to_owned(), self.site.home.path("root"));
        let node = self.site.cluster.join_with("n2", &seed, &["--token-file", token.to_str().unwrap()]);
        until("the new member votes", || {
            let checked = self.site.run(&self.site.root, "cluster --check");
            checked.code == Some(0) && checked.text().contains("n2")
        });
        node
    }
}

#[test]
fn access_meets_a_restart_a_snapshot_and_a_recovery() {
    let mut scene = Scene::start();
    scene.judge();
    scene.site.cluster.kill(0);
    scene.site.cluster.start_node(0);
    scene.judge();

    let snapshot = scene.site.admin("snapshot").remove(0);
    scene.site.admin("drop shop");
    scene.site.admin(&format!("snapshot restore {} --replace", snapshot["id"].as_str().unwrap()));
    scene.judge();

    let lost = scene.join();
    scene.site.cluster.kill(lost);
    scene.site.cluster.kill(0);
    scene.site.cluster.set_options(0, &["--recover", "--yes"]);
    scene.site.cluster.start_node(0);
    scene.judge();
}

#[test]
fn access_meets_each_kind_of_backup_and_a_new_member() {
    let mut scene = Scene::start();
    scene.site.admin("backup save all.drey");
    scene.restore_into_new_cluster("all.drey");
    scene.judge();

    scene.site.admin("backup to store --interval 1s");
    let began_ms = (now_s() + 1) * 1_000;
    until("the backup has everything", || scene.site.admin("backup status")[0]["latest_ms"].as_u64() > Some(began_ms));
    scene.restore_into_new_cluster("store");
    scene.judge();

    scene.site.node = scene.join();
    scene.site.admin("remove n1");
    scene.judge();
}
