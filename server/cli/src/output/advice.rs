//! What to try if a node cannot be reached. All these causes have one error code, so their words
//! tell them apart.

/// A part of a node's refusal, in each protocol.
pub(crate) const NEEDS_TLS: &str = "serves clients only under TLS";

pub(crate) const WITH_SECRET: &str = "the same command with --cluster-secret-file FILE, the file that the nodes have";
pub(crate) const WITH_CERTIFICATE: &str = "the same command with --tls-cert FILE and --tls-key FILE";

/// A part of each cause's message, and its advice. The first one that fits counts.
const ADVICE: &[(&str, &str)] = &[
    (NEEDS_TLS, "the same command with --tls-ca FILE, the CA of the nodes' certificates"),
    ("without a cluster secret", "the same command without --cluster-secret-file and DREY_CLUSTER_SECRET"),
    ("cluster secret", WITH_SECRET),
    ("does not use TLS", "the same command without --tls-ca and DREY_TLS_CA"),
    (
        "not from a CA",
        "--tls-ca FILE, with the CA that has issued the node's certificate; no --tls-ca, if the node has no --tls-cert",
    ),
    ("this side's certificate", "--tls-cert FILE and --tls-key FILE, with a valid certificate from the nodes' CA"),
    ("client certificate", WITH_CERTIFICATE),
    (", not for ", "--server with a host that the certificate names, or a new certificate: drey cert --help"),
    ("clocks differ", "date, on both machines"),
    ("its certificate", "a new certificate for the node: drey cert --help"),
    ("another cluster", "--server with the addresses of only one cluster"),
    ("Connection refused", "drey start, or --server HOST:PORT with the address of a running node"),
    ("lookup address", "--server HOST:PORT, with a host that this machine can resolve"),
];

/// Returns what to try after a connection failed for this reason.
pub(crate) fn unreachable(why: &str) -> &'static str {
    let found = ADVICE.iter().find(|(cause, _)| why.contains(cause));
    found.map_or("drey node --server HOST:PORT, with an address that this machine reaches", |(_, advice)| advice)
}

/// Returns whether a message shows that the other side speaks no HTTP/2, or has other services.
pub(crate) fn is_of_another_program(why: &str) -> bool {
    why.contains("frame with invalid size") || why.contains("unknown service drey.")
}
