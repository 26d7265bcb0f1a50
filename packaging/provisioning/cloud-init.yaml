#cloud-config
# One device of a secured cluster. Fill in the secret and the repository's URL, and add all lines to the end of the
# device's user-data. docs/run/provisioning.md explains it.
# It has no other key, because a second `packages` or `runcmd` would replace that of Raspberry Pi Imager.
write_files:
  - path: /etc/raftberry/cluster.secret
    permissions: "0600"
    content: THE_LINE_OF_CLUSTER_SECRET
  - path: /etc/raftberry/conf.d/cluster.toml
    content: |
      [cluster]
      secret_file = "/etc/raftberry/cluster.secret"
      initial_members = { pi-1 = "pi-1.local:7441", pi-2 = "pi-2.local:7441", pi-3 = "pi-3.local:7441" }
  # cloud-init runs the scripts of this folder once, by name. So the Imager's `runcmd` switches SSH on first.
  - path: /var/lib/cloud/instance/scripts/set-up-raftberry
    permissions: "0700"
    content: |
      #!/bin/sh
      repository=https://example.org/raftberry
      export DEBIAN_FRONTEND=noninteractive
      install_raftberry() {
        rm -f /etc/apt/sources.list.d/raftberry.sources
        apt-get update && apt-get install -y avahi-daemon libnss-mdns ca-certificates curl &&
          curl -fsSL -m 60 -o /etc/apt/keyrings/raftberry.gpg "$repository/raftberry-archive-keyring.gpg" &&
          curl -fsSL -m 60 -o /etc/apt/sources.list.d/raftberry.sources "$repository/raftberry.sources" &&
          apt-get update && apt-get install -y raftberry
      }
      # Until a time server answers, the clock has the image's date, at which signatures and certificates are not valid yet.
      for _ in $(seq 60); do
        [ "$(timedatectl show --property NTPSynchronized --value)" = yes ] && break
        sleep 2
      done
      for _ in $(seq 60); do
        install_raftberry && exit 0
        sleep 30
      done
      echo "Raftberry is not installed. To try again, type: sudo $0" >&2
      exit 1
