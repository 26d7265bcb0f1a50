# Runs in the machine, on its console. Each line that script/check arm64 prints begins with "trial: ".
# The kernel's command line sets PAGE_BYTES, and STAGE: `new`, or `moved` for a disk that comes from the other machine.
export PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive LANG=C.UTF-8
say() { sed 's/^/trial: /' <<<"$*"; }
# The node is not stopped, so that its last commits are only in the ring when the disk moves.
finish() { say "$*"; sync; systemctl poweroff --force --force; exit; }
show() { say "\$ $*"; "$@" 2>&1 | sed 's/^/trial: /'; return "${PIPESTATUS[0]}"; }
must() { show "$@" || finish "FAILED: $*"; }
# The machine is emulated on a busy host: a step can take minutes.
wait_for() {
  local what=$1; shift
  for ((n = 0; n < 1200; n++)); do "$@" >/dev/null 2>&1 && return; sleep 1; done
  systemctl status raftberry --no-pager -l | sed 's/^/trial: /'
  journalctl -u raftberry --no-pager -n 40 -o cat | sed 's/^/trial: /'
  finish "FAILED: not within 20 minutes: $what"
}
restarts() { systemctl show raftberry -p NRestarts --value; }
has_restarted() { [ "$(restarts)" -gt "$1" ] && systemctl is-active -q raftberry; }
has_been_ended() { [ "$(restarts)" -gt "$1" ]; }
has_readings() { latest=$(raftberry latest --timeout 60s); [ "$(grep -cE '21\.5|17\.25' <<<"$latest")" = 2 ]; }
# An emulated command takes half a minute, so this shows the answer that it has checked.
check_readings() { wait_for "$1" has_readings; say "\$ raftberry latest"; say "$latest"; }
publish() { timeout 120 mosquitto_pub -q 1 -r -t cellar/temperature -m 17.25; }
has_retained() { [ "$(mosquitto_sub -t cellar/temperature -C 1 -W 120)" = 17.25 ]; }
available_mb() { free --mega | awk '/^Mem:/ { print $7 }'; }
export_to() { raftberry export --timeout 300s > "$1"; }
exports() { export_to /srv/now.csv && cmp /srv/now.csv "$1" && wc -l < "$1"; }
has_small_pages() { raftberry doctor --all | grep -E 'page size +4 KiB'; }

# Leaves readings in the store and in the ring, and a backup, for the other machine.
prepare_move() {
  awk 'BEGIN { print "time,level"; for (n = 0; n < 20000; n++) printf "%d,%d\n", 1767225600 + 60 * n, 1e6 * rand() }' \
    > /srv/tank.csv
  must raftberry import /srv/tank.csv --yes --timeout 300s
  must systemctl restart raftberry
  must raftberry write tank level 1 --timeout 300s
  must raftberry backup /srv/backup --timeout 300s
  must export_to /srv/before.csv
  must test "$(grep -c ,tank,level, /srv/before.csv)" = 20001
  must test -s /var/lib/raftberry/journal/ring
  must has_small_pages
}

check_move() {
  wait_for "the service is active" systemctl is-active -q raftberry
  must exports /srv/before.csv
  wait_for "the retained message is still there" has_retained
  must raftberry write tank level 2 --timeout 300s
  must systemctl restart raftberry
  must export_to /srv/after.csv
  must test "$(grep -c ,tank,level, /srv/after.csv)" = 20002
  must systemctl stop raftberry
  must raftberry restore /srv/backup --replace
  must systemctl start raftberry
  must exports /srv/before.csv
  must has_small_pages
}

say "$(uname -srm), $(systemctl is-system-running --wait), $(awk '/MemTotal/ { print int($2 / 1024) }' /proc/meminfo) MB"
must test "$(getconf PAGESIZE)" = "$PAGE_BYTES"
ip link set lo up
if [ "$STAGE" = moved ]; then
  check_move
  finish "DONE: after $(cut -d. -f1 /proc/uptime) s"
fi
# The emulation is slow: systemd must not take it for hung.
mkdir -p /etc/systemd/system/raftberry.service.d
printf '[Service]\nTimeoutStartSec=1800\nTimeoutStopSec=1800\nWatchdogSec=600\n' \
  > /etc/systemd/system/raftberry.service.d/emulated.conf
without_node_mb=$(available_mb)
apt-get install -y -q /srv/raftberry_*.deb 2>&1 | tail -n 4 | sed 's/^/trial: /'
wait_for "the service is active" systemctl is-active -q raftberry
show raftberry version
wait_for "it takes a write" raftberry write greenhouse temperature 21.5 --timeout 60s
wait_for "the broker is switched on" raftberry mqtt broker on --timeout 60s
wait_for "the broker acknowledges a message" publish
check_readings "both readings are stored"
show free --mega
say "the node takes $((without_node_mb - $(available_mb))) MB of what free shows as available"
show systemctl status raftberry --no-pager -l
show sh -c 'ls /dev/shm | wc -l'

before=$(restarts)
say "systemctl kill -s KILL raftberry"
systemctl kill -s KILL raftberry
wait_for "systemd restarts it" has_restarted "$before"
check_readings "the readings are still there"
wait_for "the retained message is still there" has_retained
show mosquitto_sub -v -t cellar/temperature -C 1 -W 120
pid=$(systemctl show raftberry -p MainPID --value)
show sh -c "nsenter -t $pid -m ls /dev/shm; nsenter -t $pid -m df -h /dev/shm | tail -n 1; ls /dev/shm | wc -l"
unpacked=$(nsenter -t "$pid" -m df -B1 --output=used /dev/shm | tail -n 1)
say "unpacked into memory: $((unpacked)) bytes"
((unpacked == 0)) || finish "FAILED: the service must run from the folder that the package has unpacked"

# Test a memory limit that is really too small. Containers cannot, as they have no memory controller.
group=/sys/fs/cgroup$(systemctl show raftberry -p ControlGroup --value)
say "memory: at rest $(($(cat "$group/memory.current") >> 20)) MB, of which anonymous memory \
$(awk '/^(anon|shmem) / { sum += $2 } END { print int(sum / 1048576) }' "$group/memory.stat") MB; limits: high \
$(($(cat "$group/memory.high") >> 20)) MB, max $(($(cat "$group/memory.max") >> 20)) MB"
before=$(restarts)
say "systemctl set-property --runtime raftberry MemoryHigh=infinity MemoryMax=64M MemorySwapMax=0"
systemctl set-property --runtime raftberry MemoryHigh=infinity MemoryMax=64M MemorySwapMax=0
wait_for "it is ended and tried again" has_been_ended "$before"
show journalctl -u raftberry --no-pager -n 6 -o cat
systemctl set-property --runtime raftberry MemoryHigh=60% MemoryMax=75% MemorySwapMax=infinity
wait_for "it is back with its own limits" systemctl is-active -q raftberry
check_readings "the readings are still there"
show journalctl -u raftberry --no-pager -n 12
prepare_move
finish "DONE: after $(cut -d. -f1 /proc/uptime) s"
