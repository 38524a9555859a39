# Configuration of a drey node. Start it with: drey start --config FILE
#
# Each setting has its default here, or an example if there is none. To change one, remove the #
# in front of it. Options of the command line and variables override this file.
#
# drey config check FILE    finds mistakes in a file
# drey config show          prints all values, and where they come from
# drey config reload        has the node read its file again


## Node

# Name of a new node, needed with join; it can never change
#name: "n1"

# Address for clients and other nodes; :9000 means 127.0.0.1:9000
#listen: "127.0.0.1:9000"

# Address that clients and other nodes use, if it differs from listen
#advertise: "10.0.0.1:9000"

# Data directory
#data-dir: "drey-data"

# Directory of the write-ahead log, for example on another disk (default: the data directory)
#log-dir: "/var/lib/drey"

# Storage engine of a new node; it can never change: lsm, btree, memory
#engine: "lsm"

# Interface to the kernel for sockets and files: auto, io_uring, epoll
#runtime: "auto"

# Number of worker threads (default: 1 below four cores, else one less than the cores; at most 32,
# and one per 384MiB)
#shards: 4

# Form a new cluster of these nodes, including this one; each needs its name
#initial-members: ["n1=10.0.0.1:9000", "n2=10.0.0.2:9000", "n3=10.0.0.3:9000"]

# Join a running cluster; the address of any member
#join: ["10.0.0.1:9000"]

# Addresses where other members may be, if all of them have moved; a name may stand for several
#peers: ["10.0.0.1:9000"]

# With join: stay a read replica, which never votes; it can never change
#non-voting: false

# Number of Raft groups of a new cluster; it can never change
#groups: 16

# Maximum number of client connections (default: 4096, or fewer with little memory or few open
# files)
#max-connections: 4096

# Memory for the latest changes, which watches read; with more, a watch can continue later
#watch-memory: "32MiB"

# Format of the log: text, json
#log-format: "text"

# Accept members without the cluster secret. Their links are not encrypted then. Until the cluster
# has a token, everyone who can connect to this node can read, change and destroy all data.
#insecure: false

# With tls-cert: serve clients without TLS as well, while they change over. Without a cluster
# secret, a node on a loopback address accepts members without TLS, too.
#allow-plaintext: false

# Serve clients without a token or certificate, too: they may use all buckets. Anonymous clients
# keep these rights when the cluster has tokens. Use this option only while you introduce tokens.
#allow-anonymous: false

# Serve clients without credentials until the cluster has a token. A node on a loopback address or
# with insecure does so anyway. Use it in a container whose port only its own machine can reach.
#anonymous-until-token: false

# File with the token of the first administrator, for a new cluster
#admin-token-file: "/etc/drey/admin-token"

# Stop if files are damaged, instead of copying the data from the other members again
#no-repair: false

# With an empty data directory: take the place of the member with this name, if it is dead. For a
# machine or a pod that lost its disk. The node gets a new id, and a copy of the data from the
# others. They must agree that the former member does not run.
#replace-lost: false

# File with the cluster secret, for clusters that have one. Members need it, and so do the commands
# that change the members. DREY_CLUSTER_SECRET can hold the secret itself.
#cluster-secret-file: "/etc/drey/cluster-secret"

# Use TLS, and accept certificates from the CA in this file. A node that has it wants certificates
# from its clients. A cluster without a secret uses it for its members, too.
#tls-ca: "/etc/drey/tls-ca"

# File with the certificate of this node or client
#tls-cert: "/etc/drey/tls-cert"

# File with the private key of tls-cert
#tls-key: "/etc/drey/tls-key"


## Operation

# What to log: error, warn, info, debug, trace or off; also for parts: info,drey_io=debug
#log-level: "info"

# Maximum number of similar log lines per minute
#log-lines-per-minute: 100

# Disk space that the node keeps free; 0 lets it fill the disk. With less free space, the node
# transfers its leadership to other members. The cluster refuses writes unless a majority of its
# nodes has enough.
#min-free-disk: "256MiB"

# Bytes per second for snapshots to members that are far behind; 0 means no limit
#snapshot-rate: "64MiB"

# Time between two scrubs, which compare all replicas, such as 24h or 30m, or `never`
#scrub-interval: "24h"

# Time that the cluster waits for a new member to start
#join-timeout: "10m"

# The healthy voters with the highest priority lead the groups; from 0 to 255
#leader-priority: 1

# Further port, which serves only the metrics and the probes, without TLS or a token
#metrics-port: 7000


## Limits for clients

# Maximum concurrent calls of all clients; each client can always make 16
#max-calls: 16384

# Maximum concurrent calls per client connection; the client delays further calls
#max-calls-per-client: 2048

# Maximum concurrent scans per client connection
#max-scans-per-client: 32

# Maximum watches and other endless calls per client connection
#max-watches-per-client: 1024

# Maximum memory for the requests of all clients
#max-request-memory: "256MiB"

# Maximum memory for requests per client connection
#max-request-memory-per-client: "64MiB"

# Maximum size of a request; cannot exceed 96MiB, or an eighth of memory
#max-request-size: "96MiB"

# Maximum total size of large writes in progress. Further large writes wait. With a lower value,
# small writes are faster beside large ones. Requests above 4MiB have a queue of their own.
#max-write-queue: "4MiB"

# Maximum memory for replies that clients have not received yet
#max-reply-memory: "256MiB"

# Maximum memory for replies per client connection
#max-reply-memory-per-client: "64MiB"

# Maximum size of the reply to a read; cannot exceed 64MiB, or an eighth of memory. Redis commands
# on collections may return an eighth more, and five times as much up to 15MiB.
#max-reply-size: "64MiB"

# Web pages that may call the node from a browser, such as https://example.com; * allows all
#cors-origin: ["https://example.com"]

# Further host names under which HTTP clients without credentials reach the node, such as
# *.example.com. Addresses, advertised names, names without a dot, and those that end in .internal,
# .local, .localhost or .svc need no entry.
#allow-host: ["HOST"]

# Memory budget, into which all limits are fitted (default: the least of the cgroup, RLIMIT_DATA and
# the machine)
#memory: "2GiB"

# Time limit of a Redis script that a client sends to this node; from 100ms to 1m
#max-script-time: "5s"


## Regions

# Region of this node; after `drey promote`, only the members of that region vote
#region: "n1"

# If a forced promotion has fenced this node, give up its data and join again as a standby member
#rejoin: false


## Failover for Redis clients

# Address of this node that Sentinel's replies name, if Redis clients cannot use that of advertise
#redis-advertise: "10.0.0.1:9000"

# Services that SENTINEL MASTERS lists
#sentinel-names: "mymaster"

# Further port, on which the node is only a Sentinel
#sentinel-port: 26379

# Address at which clients reach sentinel-port (default: that port of the advertised host)
#sentinel-advertise: "10.0.0.1:9000"

# Further port, for clients of Redis Cluster
#redis-cluster-port: 7000

# Address at which clients reach redis-cluster-port (default: that port of the advertised host)
#redis-cluster-advertise: "10.0.0.1:9000"


## The APIs of etcd and Consul

# Maximum operations in a transaction of etcd's API; more than 250000 count as that
#max-txn-ops: 128

# Maximum size of a write through etcd's API; more than 64MiB count as that
#max-request-bytes: "1536KiB"

# Datacenter of Consul's API; calls for any other are refused
#consul-datacenter: "dc1"


## Security

# Oldest version of TLS that the node accepts: 1.2 or 1.3
#tls-min-version: "1.2"

# Lifetime of dashboard sessions and of all login tokens of etcd's API, such as 15m
#login-ttl: "15m"

# Log who writes which keys of these buckets, such as config,app-*
#audit-writes: "config,app-*"

# Log who reads which keys of these buckets
#audit-reads: "config,app-*"

# Write the audit log to this file as JSON lines, instead of the node's log
#audit-log: "/etc/drey/audit-log"

# Refuse to start if members would need neither the cluster secret nor an admitted certificate
#require-admission: false
