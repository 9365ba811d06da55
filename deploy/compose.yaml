# Three nodes on one machine, behind HAProxy at localhost:7000. Ports 7001 to 7003 reach one node each.
name: dynamo

x-environment: &environment
  DYNAMO_CLIENT_PASSWORD: ${DYNAMO_CLIENT_PASSWORD:?set it to the password for clients}
  DYNAMO_PEER_SECRET: ${DYNAMO_PEER_SECRET:?set it to the output of openssl rand -hex 32}
  DYNAMO_PEER_BIND: "*"
  # For `docker compose exec n1 dynamo admin status`.
  REDISCLI_AUTH: ${DYNAMO_CLIENT_PASSWORD:-}

x-node: &node
  build:
    context: ..
    dockerfile: deploy/Dockerfile
  command: [/purpose.toml, --bootstrap-expect, "3", --seed, "n1:16379", --seed, "n2:16379", --seed, "n3:16379"]
  configs: [{source: purpose, target: /purpose.toml}]
  restart: unless-stopped
  stop_grace_period: 60s
  read_only: true
  cap_drop: [ALL]
  ulimits:
    nofile: 65536
  healthcheck:
    # The image has no HTTP client.
    test:
      - CMD
      - bash
      - -c
      - exec 3<>/dev/tcp/127.0.0.1/8379 && printf 'GET /readyz HTTP/1.0\r\n\r\n' >&3 && grep -qx ready <&3
    interval: 5s
    start_period: 60s

services:
  n1:
    <<: *node
    environment: {<<: *environment, DYNAMO_NODE_NAME: n1, DYNAMO_PEER_ADVERTISE: n1}
    ports: ["127.0.0.1:7001:6379", "127.0.0.1:9001:8379"]
    volumes: ["n1:/data"]
  n2:
    <<: *node
    environment: {<<: *environment, DYNAMO_NODE_NAME: n2, DYNAMO_PEER_ADVERTISE: n2}
    ports: ["127.0.0.1:7002:6379", "127.0.0.1:9002:8379"]
    volumes: ["n2:/data"]
  n3:
    <<: *node
    environment: {<<: *environment, DYNAMO_NODE_NAME: n3, DYNAMO_PEER_ADVERTISE: n3}
    ports: ["127.0.0.1:7003:6379", "127.0.0.1:9003:8379"]
    volumes: ["n3:/data"]
  # The address for applications: redis:6379 in the Compose network.
  redis:
    image: haproxy:lts
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    ulimits:
      nofile: 65536
    environment: {LISTEN: ":6379", FOLLOW_DNS: "yes", RUN_AS: ""}
    depends_on: [n1, n2, n3]
    ports: ["127.0.0.1:7000:6379"]
    volumes: ["./haproxy.cfg:/usr/local/etc/haproxy/haproxy.cfg:ro"]

configs:
  # CLUSTER_PURPOSE is replace-redis or sharded. It cannot change after the first start.
  purpose:
    file: ./helm/dynamo/files/${CLUSTER_PURPOSE:-sharded}.toml

volumes:
  n1:
  n2:
  n3:
