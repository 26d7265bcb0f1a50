#!/usr/bin/env bash
# Runs the real cloud-init on a user-data like Raspberry Pi Imager's, with our file added. script/check provisioning
# runs this in a Debian without a network, on layers that end with it. The clock, apt and curl are fakes.
set -euo pipefail
for folder in /etc /var /usr/local /run; do
  layer=/dev/shm/${folder//\//-}
  mkdir -p "$layer"/{upper,work}
  mount -t overlay overlay -o "lowerdir=$folder,upperdir=$layer/upper,workdir=$layer/work" "$folder"
done
fake() { printf '#!/bin/sh\necho "%s $*" >>/run/calls\n%s\n' "$1" "${2:-}" | install /dev/stdin "/usr/local/sbin/$1"; }
fake sleep
fake switch-on-ssh
fake timedatectl '[ "$(grep -c ^timedatectl /run/calls)" -ge 3 ] && echo yes || echo no'
fake apt-get '[ "$(grep -c "^apt-get update" /run/calls)" -ge 2 ]'
fake curl '[ "$(grep -c ^curl /run/calls)" -ge 2 ]'

# Only the seed is asked, and only the modules run that these lines need.
cat >/etc/cloud/cloud.cfg.d/99-test.cfg <<'END'
datasource_list: [NoCloud]
network: { config: disabled }
cloud_init_modules: [write_files]
cloud_config_modules: [runcmd]
cloud_final_modules: [scripts_user]
END
seed=/var/lib/cloud/seed/nocloud
mkdir -p $seed
echo "instance-id: imager" >$seed/meta-data
cat - /tmp/cloud-init.yaml >$seed/user-data <<'END'
#cloud-config
manage_etc_hosts: true
packages:
- avahi-daemon
runcmd:
  - [ switch-on-ssh ]
END
cloud-init schema --config-file $seed/user-data
for stage in "init --local" init "modules --mode config" "modules --mode final"; do
  # shellcheck disable=SC2086
  cloud-init $stage >>/run/output 2>&1 || { cat /run/output; exit 1; }
done

[ "$(stat -c %a /etc/raftberry/cluster.secret)" = 600 ]
diff <(cut -d' ' -f1 /run/calls | xargs) <(xargs <<'END'
switch-on-ssh
timedatectl sleep timedatectl sleep timedatectl
apt-get sleep
apt-get apt-get curl sleep
apt-get apt-get curl curl apt-get apt-get
END
)
[ "$(tail -n 1 /run/calls)" = "apt-get install -y raftberry" ]
echo "cloud-init keeps the Imager's commands, waits for the time, and tries again"
