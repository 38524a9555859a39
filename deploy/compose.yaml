# Three nodes that find each other by name, on one machine. At the top of the repository:
#
#   docker build -t drey -f deploy/Dockerfile .
#   mkdir -m 700 deploy/secrets
#   (umask 022; docker run --rm drey secret > deploy/secrets/cluster.secret)
#   docker compose -f deploy/compose.yaml up -d
#   docker compose -f deploy/compose.yaml exec n1 drey cluster
#
# Every node serves all clients. The ports are 9000 to 9002 on this machine's loopback interface.
# DREY_REDIS_ADVERTISE sends Sentinel's clients to these ports. Remove it if those clients run in containers beside the nodes.

x-node: &node
  image: drey
  restart: unless-stopped
  # Time to transfer leadership to other nodes.
  stop_grace_period: 30s
  secrets: [cluster]

x-settings: &settings
  DREY_INITIAL_MEMBERS: n1=n1:9000,n2=n2:9000,n3=n3:9000
  DREY_CLUSTER_SECRET_FILE: /run/secrets/cluster
  # Only programs on this machine reach the ports, so they need no token until the cluster has one.
  DREY_ANONYMOUS_UNTIL_TOKEN: "true"

services:
  n1:
    <<: *node
    environment: {<<: *settings, DREY_NAME: n1, DREY_ADVERTISE: "n1:9000", DREY_REDIS_ADVERTISE: "127.0.0.1:9000"}
    ports: ["127.0.0.1:9000:9000"]
    volumes: ["n1:/data"]
  n2:
    <<: *node
    environment: {<<: *settings, DREY_NAME: n2, DREY_ADVERTISE: "n2:9000", DREY_REDIS_ADVERTISE: "127.0.0.1:9001"}
    ports: ["127.0.0.1:9001:9000"]
    volumes: ["n2:/data"]
  n3:
    <<: *node
    environment: {<<: *settings, DREY_NAME: n3, DREY_ADVERTISE: "n3:9000", DREY_REDIS_ADVERTISE: "127.0.0.1:9002"}
    ports: ["127.0.0.1:9002:9000"]
    volumes: ["n3:/data"]

secrets:
  cluster:
    # The image's user must be able to read the file. Its directory keeps the other users of this machine out.
    file: secrets/cluster.secret

volumes: {n1: , n2: , n3: }
