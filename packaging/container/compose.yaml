name: raftberry
services:
  raftberry:
    build: {context: ../.., dockerfile: packaging/container/Containerfile}
    container_name: raftberry
    network_mode: host
    cap_add: [NET_ADMIN, NET_RAW] # only for the shared address
    env_file: .env # the node's options
    environment: [RAFTBERRY_JOIN] # HOST INVITE, from .env or the shell. Without it, the node bootstraps a cluster
    volumes: ["data:/data"]
    logging: {driver: json-file, options: {max-size: 10m, max-file: "3"}}
    restart: unless-stopped
    stop_grace_period: 1m
volumes: {data: {name: raftberry}}
