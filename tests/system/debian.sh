# Functions for the checks on machines. What they build stays in build/debian and dist, for all checks to use.

version=$(sed -n 's/^version = "\(.*\)"$/\1/p' pyproject.toml | head -n 1)
sdk_packages=("dist/python3-raftberry_${version}_all.deb" "dist/python3-grpcio-raftberry_${version}_$(dpkg --print-architecture).deb")

# Sets $package to this tree's package. All checks pack it alike, so that it is built once for each state of the sources.
build_package() {
  script/build-deb "$@"
  package=$PWD/dist/raftberry_${version}_$(dpkg --print-architecture).deb
}

# in_house COMMAND...: runs a check that uses tests/system/house, on machines made from $base.
# Its processes, mounts and networks are in namespaces that end with it, and it has no way out to other machines.
# systemd-nspawn and crun need cgroup2 alone. Bash stays as process 1, to reap the orphans.
in_house() {
  RAFTBERRY_BASE=$base PYTHONPATH=$PWD:$PWD/generated unshare --mount --net --pid --fork --kill-child --mount-proc bash -c '
    set -e
    ip link set lo up
    umount -R /sys/fs/cgroup
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    mount -t tmpfs tmpfs /run
    echo 127.0.0.1 localhost >/run/hosts
    mount --bind /run/hosts /etc/hosts
    "$@"
    exit' in_house "$@"
}

# in_root ROOT COMMAND...: runs a command there, with mounts, processes and a network of its own: nothing leaves it.
in_root() {
  unshare --mount --pid --net --fork --kill-child --propagation private bash -euo pipefail -c '
    root=$1; shift
    ip link set lo up
    mount -t proc proc "$root/proc"
    mount --rbind /dev "$root/dev"
    mount -t tmpfs tmpfs "$root/dev/shm"
    exec chroot "$root" /usr/bin/env -i HOME=/root LANG=C.UTF-8 \
      PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$@"
  ' in_root "$@"
}

# unpack_debian RELEASE KIND: sets $base to a Debian with systemd.
#   bare   has no Python: the package must bring all that it needs
#   pi     has sudo, mDNS and Python as Raspberry Pi OS does, what script/install would fetch with apt, mosquitto_pub,
#          what a copy off the site needs, and a DHCP server that does not start by itself
#   sensor is a pi with what the Python SDK needs. The checks that build the packages or the image use it
#   proxy  has what script/install needs, and nginx, Caddy and certbot
#   others has the databases that script/check system --compare measures
#   devices has Mosquitto, its clients and MicroPython
#   managed has sudo, mDNS, what the packages need, SSH, and what Ansible needs
#   usb    has what script/install needs, udev, and the tools for ext4, FAT and exFAT
#   cloud  has only cloud-init, and is never booted
#   plain  has no systemd, as the base of a container image
#   python has no systemd either, but Python with venv, git and tmux
#   sdk    has only what the Python SDK needs
unpack_debian() {
  local packages=systemd,systemd-sysv,dbus,iproute2,procps,ca-certificates
  case "$2" in
    bare) packages+=,bash-completion,libfaketime,iputils-arping ;;
    sensor) packages+=,python3-grpcio,python3-protobuf ;&
    pi) packages+=,avahi-daemon,libnss-mdns,sudo,python3,python3-venv,python3-systemd,iputils-arping,mosquitto-clients,dnsmasq-base
      packages+=,restic,curl,cron ;;
    proxy) packages+=,sudo,python3,python3-venv,python3-systemd,iputils-arping,avahi-daemon,libnss-mdns,nginx,caddy,certbot,curl ;;
    others) packages+=,etcd-server,nats-server,influxdb,mosquitto,iputils-arping ;;
    devices) packages+=,avahi-daemon,libnss-mdns,sudo,mosquitto,mosquitto-clients,micropython ;;
    managed) packages+=,avahi-daemon,libnss-mdns,sudo,iputils-arping,openssh-server,python3-apt,python3-grpcio,python3-protobuf ;;
    usb) packages+=,sudo,python3,python3-venv,python3-systemd,iputils-arping,udev,kmod,e2fsprogs,dosfstools,exfatprogs ;;
    cloud) packages=cloud-init ;;
    plain) packages=apt ;;
    python) packages=python3,python3-venv,git,tmux ;;
    sdk) packages=python3-grpcio,python3-protobuf ;;
  esac
  base=$PWD/build/debian/$1-$2
  [ "$(cat "$base.complete" 2>/dev/null)" != "$packages" ] || return 0
  echo "unpacking Debian $1 ($2)" >&2
  rm -rf "$base"
  mkdir -p "${base%/*}"
  mmdebstrap --quiet --variant=minbase --include="$packages" "$1" "$base"
  echo "$packages" > "$base.complete"
}

# Puts this tree into /srv/raftberry of $base, and its libraries where pip finds them: the machines have no internet.
provide_sources() {
  rm -rf "$base/srv/raftberry"
  mkdir -p "$base/srv/raftberry"
  git ls-files -z --cached --others --exclude-standard | xargs -0 cp --parents -t "$base/srv/raftberry"
  printf '[global]\nno-index = true\nfind-links = /srv/wheels\n' > "$base/etc/pip.conf"
  fetch_wheels "$base/srv/wheels"
}

# fetch_wheels FOLDER [PYTHON]: for the Python of $base, unless one is named, as python3.13.
fetch_wheels() {
  # protobuf's compiled wheel has only this older tag. Without it, pip takes the far slower one in pure Python.
  local wheels=$1 python platforms=(--platform "manylinux2014_$(uname -m)") glibc
  python=${2:-$(basename "$(realpath "$base/usr/bin/python3")")}
  cmp -s packaging/requirements.lock "$wheels/requirements.lock" && return 0
  for glibc in 2_36 2_34 2_31 2_28 2_27 2_26 2_24 2_17 2_12 2_5; do
    platforms+=(--platform "manylinux_${glibc}_$(uname -m)")
  done
  .venv/bin/python -m pip download --quiet --no-deps --require-hashes --python-version "${python#python}" \
    "${platforms[@]}" --dest "$wheels" -r <(packaging/scripts/lock run build)
  cp packaging/requirements.lock "$wheels/"
}
