#!/usr/bin/env bash
# make_machine.sh RELEASE OUT: builds kernel, initrd and root.img of a Debian on which script/install has run.
set -euo pipefail
source tests/system/debian.sh
mkdir -p "$2"
out=$(realpath "$2")
root=$out/root

if [ ! -e "$out/kernel/.complete" ]; then
  rm -rf "$out/kernel"
  mmdebstrap --quiet --variant=extract --include=linux-image-amd64,busybox-static bookworm "$out/kernel"
  touch "$out/kernel/.complete"
fi
cp "$out"/kernel/boot/vmlinuz-* "$out/vmlinuz"
tests/system/make_initrd.sh "$out/kernel" tests/system/usb/init "$out/initrd.gz"

unpack_debian "$1" usb
provide_sources
rm -rf "$root" "$out/root.img"
cp -a "$base" "$root"
in_root "$root" /srv/raftberry/script/install
cp -al "$out/kernel/lib/modules" "$root/usr/lib/"
cp "$out/kernel/bin/busybox" "$root/usr/local/bin/"
echo pi-1 > "$root/etc/hostname"
echo 127.0.0.1 localhost pi-1 > "$root/etc/hosts"
echo 0123456789abcdef0123456789abcdef > "$root/etc/machine-id"

# Otherwise the first boot rebuilds caches for minutes.
touch "$root/etc/.updated" "$root/var/.updated"

units=$root/etc/systemd/system
cat > "$units/check-shell.service" <<'UNIT'
[Service]
ExecStart=/bin/sh -c 'exec </dev/ttyS1 >/dev/ttyS1 2>&1; stty raw -echo; echo "exit status 0"; cat | sh'
UNIT
ln -s ../check-shell.service "$units/multi-user.target.wants/"
ln -s /dev/null "$units/timers.target"
mke2fs -q -t ext4 -d "$root" "$out/root.img" 3G
rm -rf "$root"
