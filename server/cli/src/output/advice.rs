//! What to try if a node cannot be reached, or does not let the client in.

use drey_client::Cause;

/// Returns what to try after a connection of any protocol failed for this reason.
pub(crate) fn unreachable(why: &str) -> &'static str {
    Cause::of_connection(why).and_then(for_cause).unwrap_or(OTHER_ADDRESS)
}

pub(crate) const OTHER_ADDRESS: &str = "drey node --server HOST:PORT, with an address that this machine reaches";

/// Returns what to try, unless that depends on the command.
pub(crate) fn for_cause(cause: Cause) -> Option<&'static str> {
    Some(match cause {
        Cause::NeedsTls => "the same command with --tls-ca FILE, the CA of the nodes' certificates",
        Cause::HasNoTls => "the same command without --tls-ca and DREY_TLS_CA",
        Cause::NeedsSecret => "the same command with --cluster-secret-file FILE, the file that the nodes have",
        Cause::HasNoSecret => "the same command without --cluster-secret-file and DREY_CLUSTER_SECRET",
        Cause::NeedsCertificate => "the same command with --tls-cert FILE and --tls-key FILE",
        Cause::CertificateRefused => "--tls-cert FILE and --tls-key FILE, with a valid certificate from the nodes' CA",
        Cause::UnknownAuthority => {
            "--tls-ca FILE, with the CA that has issued the node's certificate; no --tls-ca, if the node has no --tls-cert"
        }
        Cause::WrongHost => "--server with a host that the certificate names, or a new certificate: drey cert --help",
        Cause::ClocksDiffer => "date, on both machines",
        Cause::BadCertificate => "a new certificate for the node: drey cert --help",
        Cause::OtherCluster => "--server with the addresses of only one cluster",
        Cause::OtherProgram => "--server HOST:PORT, with the address of a node of drey",
        Cause::ConnectionRefused => "drey start, or --server HOST:PORT with the address of a running node",
        Cause::UnknownHost => "--server HOST:PORT, with a host that this machine can resolve",
        Cause::SlowHandshake => "the same command later, or with another member: this node is starting, busy or frozen",
        Cause::FutureVersion
        | Cause::NoHistory
        | Cause::ReplyLost
        | Cause::NoAdministrator
        | Cause::NeedsSteps
        | Cause::NameTaken
        | Cause::Silent
        | Cause::ClosedBeforeSending => return None,
    })
}
