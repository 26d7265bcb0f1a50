# Tries script/run and pip as a user without sudo, on a Debian that has no compiler.
set -euo pipefail
fail() { echo "FAILED: $*" >&2; tmux capture-pane -p >&2 || true; exit 1; }
say() { echo "$SECONDS s: $*" >&2; }
screen_has() { tmux capture-pane -p -J | grep -q -- "$1"; }

# wait_for COMMAND...: gives up after a quarter of an hour.
wait_for() {
  local end=$((SECONDS + 900))
  until "$@"; do
    ((SECONDS < end)) || fail "never true: $*"
    sleep 1
  done
}

! command -v cc sudo pkg-config || fail "the machine has more than it should"
cd ~
cp -R /srv/raftberry clone
git -C clone init --quiet
git -C clone add --all
git -C clone -c user.name=guest -c user.email=guest@localhost commit --quiet --message all

say "script/run"
tmux new-session -d -x 80 -y 24 -c ~/clone 'script/run; echo "ended with $?"; sleep 1h'
tmux set status off
wait_for screen_has 'load_1m\|ended with'
screen_has 'leads in term' || fail "there is no live view"

say "the README's commands"
commands=$(sed -n '/second terminal/,/Ctrl-C/s/^    //p' clone/README.md)
output=$(cd clone && bash -euxc "$commands" && .venv/bin/raftberry alarm target set phone http://127.0.0.1:9/house)
[[ $output == *" is paused"*" 0 missing"* ]] || fail "the trial has printed: $output"
screen_has 'dashboard http://127.0.0.1:7442/' && screen_has '/#login=' || fail "the address has left the screen"
tmux capture-pane -p
tmux send-keys C-c
wait_for screen_has 'ended with'
screen_has 'ended with 0' || fail "Ctrl-C is no success"

# try_program NAME REQUIREMENT: installs it, and runs a node that must report its readiness.
try_program() {
  say "pip install $2"
  python3 -m venv "$1"
  "$1/bin/pip" install --quiet "$2"
  "$1/bin/python" - "$1" <<'PYTHON'
import os, socket, subprocess, sys
from urllib.request import urlopen
program = f"{sys.argv[1]}/bin/raftberry"
manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
manager.bind(f"{sys.argv[1]}/notify")
manager.settimeout(600)
environment = {**os.environ, "NOTIFY_SOCKET": os.path.abspath(manager.getsockname())}
node = subprocess.Popen([program, "serve", "--data", f"{sys.argv[1]}/data"], env=environment, stderr=subprocess.DEVNULL)
while b"READY=1" not in manager.recv(4096):
    pass
subprocess.run([program, "write", "kitchen", "temperature", "21.5"], check=True)
assert b"21.5" in subprocess.check_output([program, "latest"])
assert b"Raftberry" in urlopen("http://127.0.0.1:7442/").read()
node.terminate()
assert node.wait() == 0
PYTHON
}
clone/.venv/bin/pip wheel --quiet --no-deps --wheel-dir wheel ./clone
try_program from-wheel wheel/raftberry-*.whl
try_program from-git "git+file://$HOME/clone"
