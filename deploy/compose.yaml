# Three nodes with TLS and a password on one machine. In this directory:
#
#   raftkv init prod --node n1=n1 --node n2=n2 --node n3=n3
#   sudo chown -R 10001:10001 prod/n1 prod/n2 prod/n3
#   docker compose build n1 && docker compose up --detach --wait
#   echo CLUSTER_STATE=existing >> .env    # once the cluster has formed
#
# See docs/operations/docker.md.
name: raftkv

x-node: &node
  image: raftkv:3.1.0
  pull_policy: never
  restart: unless-stopped
  stop_grace_period: 60s
  # For a continuous backup, write RAFTKV_BACKUP_TO, RAFTKV_BACKUP_LOG_MS=1s and the store's credentials to this file.
  # env_file: backup.env
  # For backups over SFTP, add ./known_hosts:/etc/ssh/ssh_known_hosts:ro to each node's volumes.
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    nofile: 65536
  # Healthy means that this node counts and has caught up. podman would split an argument that contains a space.
  healthcheck:
    test: [CMD, python, -Im, raftkv_cli.health_check, "https://127.0.0.1:7201/readyz"]
    interval: 15s
    timeout: 15s
    start_period: 60s

# A container's address can change, so a node listens at all addresses and advertises its name.
x-listen: &listen
  RAFTKV_CLIENT: 0.0.0.0:7001
  RAFTKV_PEER: 0.0.0.0:7101
  RAFTKV_ADMIN: 0.0.0.0:7201
  # No container starts without its volume, so the nodes need no `raftkv bootstrap`.
  RAFTKV_INITIAL_CLUSTER_STATE: ${CLUSTER_STATE:-new}

services:
  n1:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    environment:
      <<: *listen
      RAFTKV_ADVERTISE_CLIENT: n1:7001
      RAFTKV_ADVERTISE_PEER: n1:7101
    ports: ["127.0.0.1:7001:7001", "127.0.0.1:7201:7201"]
    volumes: ["./prod/n1:/etc/raftkv:ro", "n1:/var/lib/raftkv"]
  n2:
    <<: *node
    environment:
      <<: *listen
      RAFTKV_ADVERTISE_CLIENT: n2:7001
      RAFTKV_ADVERTISE_PEER: n2:7101
    ports: ["127.0.0.1:7002:7001", "127.0.0.1:7202:7201"]
    volumes: ["./prod/n2:/etc/raftkv:ro", "n2:/var/lib/raftkv"]
  n3:
    <<: *node
    environment:
      <<: *listen
      RAFTKV_ADVERTISE_CLIENT: n3:7001
      RAFTKV_ADVERTISE_PEER: n3:7101
    ports: ["127.0.0.1:7003:7001", "127.0.0.1:7203:7201"]
    volumes: ["./prod/n3:/etc/raftkv:ro", "n3:/var/lib/raftkv"]

volumes:
  n1:
  n2:
  n3:
