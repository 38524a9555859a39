//! Tests TLS with certificates of an operator's own CA, for clients and for members without a
//! cluster secret.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use drey_client::logic::RetryPolicy;
use drey_client::proto::{CreateTokenRequest, Member, member::Role};
use drey_client::{CertificateFiles, Client, Code};
use drey_tls::{Ca, Issued, Subject};

use crate::support::processes::Cluster;

const TIMEOUT: Duration = Duration::from_secs(30);

fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap().block_on(test);
}

/// A certificate authority, and a directory for its certificates.
struct CertificateAuthority {
    ca: Ca,
    directory: tempfile::TempDir,
}

impl CertificateAuthority {
    fn open() -> CertificateAuthority {
        let directory = tempfile::tempdir().unwrap();
        let (ca, issued) = Ca::generate("test", 1).unwrap();
        std::fs::write(directory.path().join("ca.crt"), issued.certificate).unwrap();
        CertificateAuthority { ca, directory }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn write(&self, name: &str, Issued { certificate, key }: &Issued) {
        std::fs::write(self.path(&format!("{name}.key")), key).unwrap();
        std::fs::write(self.path(&format!("{name}.crt")), certificate).unwrap();
    }

    fn issue_node(&self, name: &str, host: &str, days: u32) {
        let subject = Subject::Node { name: name.to_owned(), hosts: vec![host.to_owned()] };
        self.write(name, &self.ca.issue(&subject, days).unwrap());
    }

    fn issue_client(&self, name: &str) {
        self.write(name, &self.ca.issue(&Subject::Client { name: name.to_owned() }, 1).unwrap());
    }

    /// Returns the files of a client or node, with the CA certificate.
    fn files(&self, name: Option<&str>) -> CertificateFiles {
        let file = |ending: &str| name.map(|name| self.path(&format!("{name}.{ending}")));
        CertificateFiles { certificate: file("crt"), key: file("key"), ca: Some(self.path("ca.crt")) }
    }

    fn options(&self, name: &str) -> Vec<String> {
        let text = |path: PathBuf| path.to_str().unwrap().to_owned();
        let files = self.files(Some(name));
        let options = [("--tls-cert", files.certificate), ("--tls-key", files.key), ("--tls-ca", files.ca)];
        options.into_iter().flat_map(|(option, file)| [option.to_owned(), text(file.unwrap())]).collect()
    }
}

fn words(options: &[String]) -> Vec<&str> {
    options.iter().map(String::as_str).collect()
}

fn client(cluster: &Cluster, files: CertificateFiles) -> Client {
    Client::builder(cluster.addresses()).timeout(TIMEOUT).tls(files).unwrap().connect().unwrap()
}

async fn put(client: &Client) -> Result<u64, drey_client::Error> {
    client.with_timeout(Duration::from_secs(3)).bucket("default").put("k", "v").await
}

/// Returns the error of a put with a single attempt. Its reason must not depend on whether the refusal
/// arrives before or after the request is sent.
async fn refusal(cluster: &Cluster, files: Option<CertificateFiles>) -> drey_client::Error {
    let policy = RetryPolicy { unreachable_rounds_max: Some(1), ..RetryPolicy::default() };
    let builder = Client::builder(cluster.addresses()).timeout(TIMEOUT).retry_policy(policy);
    let builder = if let Some(files) = files { builder.tls(files).unwrap() } else { builder };
    builder.connect().unwrap().bucket("default").put("k", "v").await.unwrap_err()
}

#[test]
fn each_invalid_certificate_has_its_own_error() {
    run(async {
        let (ours, theirs) = (CertificateAuthority::open(), CertificateAuthority::open());
        ours.issue_node("n1", "127.0.0.1", 1);
        ours.issue_node("elsewhere", "n9.example.com", 1);
        ours.issue_node("expired", "127.0.0.1", 0);
        ours.issue_client("app");
        theirs.issue_client("app");
        let cluster = Cluster::start_single_with(&words(&ours.options("n1")));
        put(&client(&cluster, ours.files(Some("app")))).await.unwrap();

        // Invalid certificates of clients
        let refusals = [
            (theirs.files(Some("app")), Code::Unreachable, "its certificate is not from a CA in --tls-ca"),
            (ours.files(None), Code::Unauthenticated, "only clients with a certificate"),
            (
                CertificateFiles { ca: ours.files(None).ca, ..theirs.files(Some("app")) },
                Code::Unreachable,
                "does not accept this side's certificate",
            ),
        ];
        for (files, code, why) in refusals {
            let error = refusal(&cluster, Some(files)).await;
            assert!(error.code == code && error.message.contains(why), "{why}: {error}");
        }
        let error = refusal(&cluster, None).await;
        assert!(error.code == Code::Unreachable && error.message.contains("only under TLS"), "{error}");

        // Invalid certificates of nodes. One for 0 days is valid until the end of the second in which it was issued.
        tokio::time::sleep(Duration::from_secs(1)).await;
        for (name, why) in [("elsewhere", "is for n9.example.com, not for 127.0.0.1"), ("expired", "has expired")] {
            let cluster = Cluster::start_single_with(&words(&ours.options(name)));
            let error = refusal(&cluster, Some(ours.files(Some("app")))).await;
            assert!(error.code == Code::Unreachable && error.message.contains(why), "{why}: {error}");
        }
    });
}

#[test]
fn a_write_waits_for_a_node_that_is_slow_to_complete_the_handshake() {
    run(async {
        let authority = CertificateAuthority::open();
        authority.issue_node("node", "127.0.0.1", 1);
        authority.issue_client("app");
        let cluster = Cluster::start_single_with(&words(&authority.options("node")));
        // The kernel accepts connections for a frozen node, as it does for one that is still starting.
        cluster.freeze(0);
        // Without a session, the client repeats a write only if it knows that it has not sent it.
        let policy = RetryPolicy { unreachable_rounds_max: Some(1), ..RetryPolicy::default() };
        let builder = Client::builder(cluster.addresses()).timeout(TIMEOUT).retry_policy(policy).sessions(false);
        let bucket = builder.tls(authority.files(Some("app"))).unwrap().connect().unwrap().bucket("default");
        let thaw = async {
            tokio::time::sleep(Duration::from_millis(2_500)).await;
            cluster.thaw(0);
        };
        let (sum, ()) = tokio::join!(bucket.increment("sum", 1), thaw);
        assert_eq!(sum.unwrap(), 1);
    });
}

#[test]
fn members_authenticate_each_other_with_node_certificates() {
    run(async {
        let authority = CertificateAuthority::open();
        authority.issue_node("node", "127.0.0.1", 1);
        authority.issue_client("app");
        let mut cluster = Cluster::start_with(&words(&authority.options("node")));
        put(&client(&cluster, authority.files(Some("app")))).await.unwrap();
        let log = cluster.logs();
        assert!(!log.contains("without TLS"), "{log}");

        // A client certificate does not make its holder a member, and does not allow changes of the
        // members.
        let app = client(&cluster, authority.files(Some("app")));
        let remove = drey_client::proto::RemoveRequest { name: "n3".to_owned(), ..Default::default() };
        assert_eq!(app.remove(remove).await.unwrap_err().code, Code::PermissionDenied);
        let seed = cluster.address(0).to_owned();
        let joined = cluster.join_with("n4", &seed, &words(&authority.options("node")));
        let node = client(&cluster, authority.files(Some("node")));
        let deadline = Instant::now() + TIMEOUT;
        let votes = |member: &Member| member.role() == Role::Voter;
        while node.status().await.unwrap().members.iter().filter(|member| votes(member)).count() < 4 {
            assert!(Instant::now() < deadline, "{}", cluster.logs());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        cluster.stop(joined);
        cluster.set_options(joined, &words(&authority.options("app")));
        cluster.start_node(joined);
        while !cluster.logs().contains("members need one for nodes") {
            assert!(Instant::now() < deadline, "{}", cluster.logs());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
}

#[test]
fn a_certificate_for_servers_has_only_the_rights_of_its_identity() {
    run(async {
        let authority = CertificateAuthority::open();
        authority.issue_node("node", "127.0.0.1", 1);
        authority.issue_node("plane", "127.0.0.1", 1);
        let mut cluster = Cluster::start_single_with(&words(&authority.options("node")));
        let [node, plane] = ["node", "plane"].map(|name| client(&cluster, authority.files(Some(name))));
        let identity = |name: &str| CreateTokenRequest { name: name.to_owned(), admin: true, ..Default::default() };
        node.create_token(identity("root")).await.unwrap();
        assert_eq!(put(&plane).await.unwrap_err().code, Code::Unauthenticated);
        let grants = vec!["plane:admin".to_owned()];
        node.create_token(CreateTokenRequest { admin: false, certificate: true, grants, ..identity("plane") })
            .await
            .unwrap();
        plane.create_bucket("plane").await.unwrap();
        assert_eq!(put(&plane).await.unwrap_err().code, Code::PermissionDenied);
        assert_eq!(plane.create_token(identity("mine")).await.unwrap_err().code, Code::PermissionDenied);

        node.revoke_token("plane").await.unwrap();
        assert_eq!(put(&plane).await.unwrap_err().code, Code::Unauthenticated);
        cluster.kill(0);
        cluster.start_node(0);
        cluster.wait_until_listening(0);
        let plane = client(&cluster, authority.files(Some("plane")));
        assert_eq!(plane.create_token(identity("mine")).await.unwrap_err().code, Code::Unauthenticated);
        put(&node).await.unwrap();
    });
}

/// Writes one key after the other until it is stopped. No write may fail.
async fn write_until(stop: Arc<AtomicBool>, client: Client, written: Arc<AtomicU64>) {
    while !stop.load(Ordering::Relaxed) {
        let number = written.load(Ordering::Relaxed) + 1;
        client.bucket("default").put(format!("{number}"), "v").await.unwrap();
        written.store(number, Ordering::Relaxed);
    }
}

async fn wait_for_log(cluster: &Cluster, words: &str, times: usize) {
    let deadline = Instant::now() + TIMEOUT;
    while cluster.log(0).matches(words).count() < times {
        assert!(Instant::now() < deadline, "the log has {words:?} less than {times} times\n{}", cluster.log(0));
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[test]
fn certificates_and_their_ca_are_replaced_under_load() {
    run(async {
        let (old, new) = (CertificateAuthority::open(), CertificateAuthority::open());
        old.issue_node("n1", "127.0.0.1", 1);
        old.issue_client("app");
        let cluster = Cluster::start_single_with(&words(&old.options("n1")));
        let (stop, written) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let app = client(&cluster, old.files(Some("app")));
        // Waits until the node has read its files.
        put(&app).await.unwrap();
        let writer = tokio::spawn(write_until(Arc::clone(&stop), app, Arc::clone(&written)));

        // Trusts both CAs first, then replaces the certificates, and then trusts only the new CA.
        let authority = |authority: &CertificateAuthority| std::fs::read_to_string(authority.path("ca.crt")).unwrap();
        let (old_ca, new_ca) = (authority(&old), authority(&new));
        std::fs::write(old.path("ca.crt"), format!("{old_ca}{new_ca}")).unwrap();
        wait_for_log(&cluster, "the certificates have changed", 1).await;
        new.issue_node("n1", "127.0.0.1", 1);
        new.issue_client("app");
        for file in ["n1.key", "n1.crt", "app.key", "app.crt"] {
            std::fs::copy(new.path(file), old.path(file)).unwrap();
        }
        wait_for_log(&cluster, "the certificates have changed", 2).await;
        std::fs::write(old.path("ca.crt"), &new_ca).unwrap();
        wait_for_log(&cluster, "the certificates have changed", 3).await;

        put(&client(&cluster, new.files(Some("app")))).await.unwrap();
        // Invalid files change nothing.
        std::fs::write(old.path("n1.crt"), "no certificate").unwrap();
        wait_for_log(&cluster, "cannot reload the certificates", 1).await;
        put(&client(&cluster, new.files(Some("app")))).await.unwrap();
        stop.store(true, Ordering::Relaxed);
        writer.await.unwrap();
        assert!(written.load(Ordering::Relaxed) > 0);
    });
}

#[test]
fn a_running_cluster_switches_to_tls_node_by_node() {
    run(async {
        let authority = CertificateAuthority::open();
        authority.issue_node("node", "127.0.0.1", 1);
        let ca = authority.path("ca.crt");
        let mut cluster = Cluster::start();
        let plain = Client::builder(cluster.addresses()).timeout(TIMEOUT).connect().unwrap();
        plain.bucket("default").put("k", "v").await.unwrap();
        let own = |ca: &Path| CertificateFiles { ca: Some(ca.to_owned()), ..CertificateFiles::default() };
        // Without a CA, nodes require no certificates, and members do not use theirs.
        let options = words(&authority.options("node")[..4]).join(" ");
        for last in ["--allow-plaintext", ""] {
            for node in 0..3 {
                cluster.stop(node);
                let options: Vec<&str> = options.split(' ').chain([last]).filter(|option| !option.is_empty()).collect();
                cluster.set_options(node, &options);
                cluster.start_node(node);
                let client = Client::builder([cluster.address(node).to_owned()]).timeout(TIMEOUT);
                client.tls(own(&ca)).unwrap().connect().unwrap().bucket("default").put("k", "v").await.unwrap();
                if !last.is_empty() {
                    plain.bucket("default").put("k", "v").await.unwrap();
                }
            }
        }
        // A client without an earlier connection.
        // It gives up after some rounds, because a deadline could end its last attempt.
        let policy = RetryPolicy { unreachable_rounds_max: Some(2), ..RetryPolicy::default() };
        let plain = Client::builder(cluster.addresses()).timeout(TIMEOUT).retry_policy(policy).connect().unwrap();
        let error = plain.bucket("default").get("k").await.unwrap_err();
        assert_eq!(error.code, Code::Unreachable, "{error}");
    });
}
