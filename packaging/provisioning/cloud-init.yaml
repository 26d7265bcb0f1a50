#cloud-config
# One device of a secured cluster. Fill in the secret and the repository's URL. Only the host name differs between the
# devices. docs/run/provisioning.md explains it.
hostname: pi-1
package_update: true
packages: [avahi-daemon, libnss-mdns, curl]
write_files:
  - path: /etc/raftberry/cluster.secret
    permissions: "0600"
    content: THE_LINE_OF_CLUSTER_SECRET
  - path: /etc/raftberry/conf.d/cluster.toml
    content: |
      [cluster]
      secret_file = "/etc/raftberry/cluster.secret"
      initial_members = { pi-1 = "pi-1.local:7441", pi-2 = "pi-2.local:7441", pi-3 = "pi-3.local:7441" }
runcmd:
  - repository=https://example.org/raftberry
  - curl -fsSL --retry 10 -o /etc/apt/keyrings/raftberry.gpg "$repository/raftberry-archive-keyring.gpg"
  - curl -fsSL --retry 10 -o /etc/apt/sources.list.d/raftberry.sources "$repository/raftberry.sources"
  - apt-get update
  - apt-get install -y raftberry
