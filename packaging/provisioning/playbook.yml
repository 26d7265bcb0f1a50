# Makes one secured cluster of the hosts in the group `raftberry`, and upgrades it one node at a time.
# cluster.secret and each token's NAME.token lie beside this file. docs/run/provisioning.md explains it.
- name: Check all hosts, and change nothing
  hosts: raftberry
  become: true
  gather_facts: false
  any_errors_fatal: true
  vars: &vars
    # An editor may have added a line end or a byte order mark.
    secret: "{{ lookup('ansible.builtin.file', 'cluster.secret') | regex_replace('[^A-Za-z0-9_-]', '') }}"
    permits_new_secret: "{{ raftberry_new_secret | default(false) | bool }}"
    configuration: |
      [node]
      name = "{{ inventory_hostname }}"

      [cluster]
      secret_file = "/etc/raftberry/cluster.secret"

      [cluster.initial_members]
      {% for host in groups.raftberry | sort %}
      "{{ host }}" = "{{ hostvars[host].ansible_host | default(host) }}:7441"
      {% endfor %}
    nodes: "{{ ansible_play_hosts_all | map('extract', hostvars, 'node') | list }}"
    serving: "{{ ansible_play_hosts_all | zip(nodes) | selectattr('1.serves') | map('first') | list }}"
    # With --check, nothing is installed or started, so the later steps would fail or wait in vain.
    ends_dry_run: "{{ ansible_check_mode and nodes | rejectattr('serves') | list | length > 0 }}"
    dead_voters: "{{ node.absent_voters | difference(groups.raftberry) | sort }}"
    removal_recipe: >-
      These voters are neither connected nor in the inventory: {{ dead_voters | join(', ') }}. If they are permanently gone,
      type on a member: {% for name in dead_voters %}`sudo raftberry members remove {{ name | quote }}` {% endfor %}
    emptying_recipe: >-
      To keep only its readings, type `sudo raftberry backup before.backup && sudo systemctl stop raftberry &&
      sudo mv -T /var/lib/raftberry /var/lib/raftberry.before && sudo systemctl start raftberry` on it, run the playbook
      again, and then type `sudo raftberry import before.backup`.
    # It runs before any upgrade, so it must work with the commands of every release.
    probe: |
      """Prints the state of this host's node as JSON. Changes nothing."""
      import base64, hashlib, json, pathlib, re, shutil, ssl, subprocess, sys, time

      SECRET = pathlib.Path("/etc/raftberry/cluster.secret")
      CONFIGURATION = pathlib.Path("/etc/raftberry/conf.d/cluster.toml")
      STANDBY = ("founding", "joining", "removed", "quarantined")
      SETTINGS = ("login list", "alarm list", "alarm target list", "policy list", "mqtt user list")
      ELECTION_S_MAX = 30
      UNKNOWN_COMMAND = 2

      def run(command):
          return subprocess.run(f"raftberry {command}", shell=True, capture_output=True, encoding="utf-8")

      def rows(command):
          return json.loads(run(f"{command} -o json").stdout or "[]")

      def may_have(listing):
          done = run(f"{listing} -o json")
          return done.returncode != UNKNOWN_COMMAND if done.returncode else bool(json.loads(done.stdout))

      def has_data(own):
          if own["key_count"] or own.get("text_series_count") or may_have("token list"):
              return True
          if not own["series_count"]:
              return False
          # A node takes the readings of its wired sensors along.
          latest = rows("latest")
          return not latest or not all(row["sensor"].startswith("wired/") for row in latest)

      def has_ca(fingerprint):
          pem = run("token ca").stdout
          digest = hashlib.sha256(ssl.PEM_cert_to_DER_cert(pem)).digest() if pem else b""
          return base64.urlsafe_b64encode(digest).decode().startswith(fingerprint)

      def count_votes(own, members):
          if own.get("has_quorum") and not members:
              sys.exit("the node has stopped answering")
          voters = [member["name"] for member in members if member["voter"]]
          # The successor of a wiped voter is a learner at first.
          planned = [member for member in members if member["voter"] or member["promote"]]
          # One or two voters can never spare a node.
          is_guarded = own.get("name") in voters and len(planned) >= 3
          return dict(
              voters=voters,
              planned_voters=[member["name"] for member in planned],
              absent_voters=[member["name"] for member in planned if not member["connected"]],
              others_needed=len(voters) // 2 + 1 if is_guarded else 0,
          )

      def read_files(secret_digest):
          secret = re.sub(rb"[^\w-]", b"", SECRET.read_bytes()) if SECRET.exists() else b""
          is_same = hashlib.sha256(secret).hexdigest() == secret_digest
          return dict(
              has_other_secret=bool(secret) and not is_same,
              has_secret=is_same and SECRET.stat().st_mode & 0o777 == 0o600,
              configuration=CONFIGURATION.read_text("utf-8") if CONFIGURATION.exists() else "",
              is_from_script=pathlib.Path("/opt/raftberry/current").exists(),
          )

      def await_election():
          """Return the node's own status, or an empty one if it is missing or still opens its files."""
          deadline = time.monotonic() + ELECTION_S_MAX
          while shutil.which("raftberry"):
              own = next(iter(rows("status")), {})
              if own.get("has_quorum") or own.get("role") in STANDBY or time.monotonic() > deadline:
                  return {} if own.get("role") == "starting" else own
              time.sleep(3)
          return {}

      def look(fingerprint, secret_digest):
          own = await_election()
          is_member = bool(own) and own["role"] not in STANDBY
          members = rows("members list") if is_member else []
          is_alone = len(members) == 1
          is_blank = not own or own["role"] == "founding"
          holds_data = has_data(own) if is_alone else not is_blank
          is_ours = is_member and has_ca(fingerprint)
          return dict(
              {key: own.get(key, "") for key in ("name", "role", "version", "cluster_id")},
              problems=own.get("alarms", []),
              members=[member["name"] for member in members],
              has_data=holds_data,
              is_used=holds_data or (is_alone and any(map(may_have, SETTINGS))),
              is_ours=is_ours,
              is_foreign=is_member and not is_ours,
              is_plaintext_cluster=len(members) > 1 and not own["secured"],
              serves=is_ours and own["has_quorum"],
              **count_votes(own, members),
              **read_files(secret_digest),
          )

      def wait():
          # A snapshot may take hours, so time with progress uses up no retry. Nodes before 0.7.0 report none.
          statuses = rows("status")
          while any(row.get("catch_up_progressing") for row in statuses):
              time.sleep(3)
              statuses = rows("status")
          if any("catching_up" in (row["problem_codes"] or ()) for row in statuses):
              sys.exit("a node is behind, and gets no further")
          # Listing the tokens needs a majority, and all that it has committed.
          if not statuses or run("token list").returncode:
              sys.exit("this node has no majority")
          votes = count_votes(statuses[0], rows("members list"))
          current = {row["name"] for row in statuses if row["has_quorum"]}
          ready = current.intersection(votes["voters"]).difference(votes["absent_voters"])
          return dict(votes, ready=sorted(ready), may_stop=len(ready - {statuses[0]["name"]}) >= votes["others_needed"])

      print(json.dumps(wait() if sys.argv[1] == "wait" else look(*sys.argv[2:])))
  tasks:
    - name: Check the files beside the playbook
      ansible.builtin.fail: { msg: "{{ item }} holds no whole secret or token: nothing was changed." }
      loop: "{{ ['cluster.secret'] + raftberry_tokens | default({}) | map('regex_replace', '$', '.token') | list }}"
      vars:
        text: "{{ lookup('ansible.builtin.file', item) | regex_replace('[^A-Za-z0-9_-]', '') }}"
      when: text is not match(('rbs1_' if item == 'cluster.secret' else 'rbt1_') + '.{64}$')
      run_once: true
    # The hosts left out would keep the old secret, and the recipe could tell the owner to discard their cluster.
    - name: Refuse a new secret for only some hosts
      ansible.builtin.fail: { msg: "raftberry_new_secret needs all hosts: nothing was changed. Omit --limit." }
      when: permits_new_secret and groups.raftberry is not subset(ansible_play_hosts_all)
      run_once: true
    - name: Read the state of the service
      ansible.builtin.systemd: { name: raftberry }
      register: service
    # Old members that were stopped for a restore would serve again, as a second cluster that takes the same tokens.
    - name: Refuse to start a stopped node
      ansible.builtin.fail:
        msg: >-
          The node on {{ inventory_hostname }} is stopped: nothing was changed. After a restore or recovery on another
          host, type `sudo raftberry join HOST --discard-data` on it. Otherwise type `sudo systemctl start raftberry`.
      when:
        - service.status.LoadState == 'loaded'
        - service.status.ActiveState in ['deactivating', 'inactive', 'failed']
        # With status 2 a node has refused its files, which this run may correct.
        - service.status.ExecMainStatus != '2'
    - &look
      block:
        - name: Ask each node, once its election is over
          ansible.builtin.command:
            # A secret begins with the fingerprint of its CA, which is public.
            argv: [python3, "-", look, "{{ secret[5:26] }}", "{{ secret | hash('sha256') }}"]
            stdin: "{{ probe }}"
          register: answer
          changed_when: false
          check_mode: false
        - name: Note its answer
          ansible.builtin.set_fact: { node: "{{ answer.stdout | from_json }}" }
    - name: Plan
      ansible.builtin.set_fact:
        earlier: "{{ node }}"
        is_outdated: "{{ node.is_foreign or not node.has_secret or node.configuration != configuration }}"
        # A join sets mere settings aside. A founding does not.
        keeps_own_cluster: "{{ node.is_foreign and (node.has_data or (node.is_used and not serving)) }}"
    - when: not node.role and service.status.ActiveState in ['active', 'activating']
      vars: { failure: "The node on {{ inventory_hostname }} has not started yet: nothing was changed." }
      block: &fail_with_status
        - name: Read the status
          ansible.builtin.shell: raftberry status 2>&1 || systemctl status raftberry --no-pager --full
          register: status
          changed_when: false
          failed_when: false
          check_mode: false
        - name: Show the status
          ansible.builtin.debug: { var: status.stdout_lines }
        - name: Give up
          ansible.builtin.fail: { msg: "{{ failure }} Its status is above." }
    - name: Refuse a second installation
      ansible.builtin.fail:
        msg: >-
          script/install has put Raftberry on {{ inventory_hostname }}: nothing was changed. Type
          `sudo script/install --remove` on it, which keeps the data, and install the package.
      when: node.is_from_script
    - name: Refuse to replace a secret
      ansible.builtin.fail:
        msg: >-
          {{ inventory_hostname }} has another secret than the cluster.secret beside this playbook: nothing was changed.
          Check that this file and the inventory are of the same site. To replace the secret, as after a theft, add
          `-e raftberry_new_secret=true`. Each host then keeps a copy of the old one.
      vars:
        is_repair: "{{ node.is_ours and node.problems | select('match', 'secret:') | list | length > 0 }}"
      when: node.has_other_secret and not is_repair and not permits_new_secret
    - name: Refuse to rename a node in use
      ansible.builtin.fail:
        msg: >-
          The node on {{ inventory_hostname }} is in use under the name {{ node.name }}, and would not start under
          another: nothing was changed. Check its address, or call it {{ node.name }} in the inventory.
          {{ emptying_recipe if node.members | length == 1 else '' }}
      when: node.is_used and node.name != inventory_hostname
    - name: Refuse a node that has a cluster of its own
      ansible.builtin.fail:
        msg: >-
          The node on {{ inventory_hostname }} is in use, in a cluster that is not from this secret: nothing was changed.
          {{ emptying_recipe if node.members | length == 1 else '' }}
          To {{ 'let it join again' if serving else 'keep its settings too' }}, run the playbook with
          `-e raftberry_new_secret=true`, which gives it the files, and says how to continue.
      when: keeps_own_cluster and not permits_new_secret
    - name: Refuse files with which a node would not start
      ansible.builtin.fail:
        msg: >-
          The node on {{ inventory_hostname }} is in use, and cannot take a secret: nothing was changed.
          {{ 'Its cluster is plaintext. Back it up, and restore that into a new one.' if node.is_plaintext_cluster
          else 'Upgrade it first: it runs ' + node.version + '.' }}
      when: keeps_own_cluster and (node.is_plaintext_cluster or node.version is version('0.5', '<'))
    - &check_members
      block:
        - name: Refuse to choose between two clusters
          ansible.builtin.fail: { msg: "The hosts are in different clusters: see `sudo raftberry status` on them." }
          when: nodes | selectattr('serves') | selectattr('is_used') | map(attribute='cluster_id') | unique | length > 1
        - name: Refuse a node that stands by
          ansible.builtin.fail: { msg: "{{ node.problems | join('. ') }}. Or take it out of the inventory." }
          when: node.role == 'removed'
        # A removed host that was wiped looks like a new one, except that the members have listed it before.
        - name: Refuse to bring a removed host back
          vars:
            lists: >-
              {{ serving | map('extract', hostvars, ['earlier', 'configuration'])
              | select('search', 'initial_members') | list }}
            entry: '[\s{,"'']{{ inventory_hostname | regex_escape }}["'']?\s*='
          ansible.builtin.fail:
            msg: >-
              {{ inventory_hostname }} is no member, and is not new to the members' lists. If it was removed, take it
              out of the inventory. To add it, {{ 'type `sudo raftberry join ' + serving[0] + '` on it'
              if node.role and node.has_secret else 'run the playbook once without it, and then with it' }}.
          when:
            - serving | length > 0 and inventory_hostname not in hostvars[serving[0]].node.members
            - not keeps_own_cluster and not lists | reject('search', entry) | list
    - when: node.serves and is_outdated
      block:
        - &check_majority
          name: Refuse to restart a node that the majority needs
          ansible.builtin.fail:
            msg: "{{ inventory_hostname }} was not restarted, since that would stop all writes. {{ removal_recipe }}"
          when: node.planned_voters | difference(dead_voters + [inventory_hostname]) | length < node.others_needed

# These hosts come first, because a wiped one may have to vote before another node can restart.
- name: Install, and start the hosts that do not serve yet
  hosts: raftberry
  become: true
  gather_facts: false
  any_errors_fatal: true
  vars: *vars
  tasks:
    - name: Say what a real run would set up
      ansible.builtin.debug: { msg: "{{ inventory_hostname }} has passed the checks. A real run would set it up." }
      changed_when: true
      when: ends_dry_run and (is_outdated or not node.serves)
    - &end_dry_run
      name: End a dry run
      ansible.builtin.meta: end_play
      when: ends_dry_run
    - name: Make the folders
      ansible.builtin.file: { path: "{{ item }}", state: directory, mode: "0755" }
      loop: [/etc/apt/keyrings, /etc/raftberry/conf.d]
    - name: Trust the repository's key
      ansible.builtin.get_url:
        url: "{{ raftberry_repository }}/raftberry-archive-keyring.gpg"
        dest: /etc/apt/keyrings/raftberry.gpg
        mode: "0644"
    - name: Add the repository
      ansible.builtin.copy:
        dest: /etc/apt/sources.list.d/raftberry.sources
        mode: "0644"
        content: |
          Types: deb
          URIs: {{ raftberry_repository }}
          Suites: bookworm
          Components: main
          Signed-By: /etc/apt/keyrings/raftberry.gpg
    # The members would refuse an older version, and one before 0.5.0 would refuse the files.
    - name: Upgrade a spare
      ansible.builtin.apt: { name: raftberry, state: latest, update_cache: true }
      when:
        - node.role != '' and not node.serves and not keeps_own_cluster
        - not (node.is_ours and node.name in node.voters)
    - when: is_outdated and not node.serves
      block: &write_files
        - name: Copy the secret, and keep a copy of another one
          ansible.builtin.copy: { src: cluster.secret, dest: /etc/raftberry/cluster.secret, mode: "0600", backup: true }
          diff: false
        - name: Name the members
          ansible.builtin.copy: { content: "{{ configuration }}", dest: /etc/raftberry/conf.d/cluster.toml, mode: "0644" }
    - name: Install the package
      ansible.builtin.apt: { name: raftberry, state: "{{ 'present' if node.role else 'latest' }}", update_cache: true }
      register: package
    - when: not node.serves and not keeps_own_cluster
      block:
        - &start
          block:
            - name: Run with the present files
              ansible.builtin.systemd:
                name: raftberry
                enabled: true
                state: "{{ 'restarted' if is_outdated and package is not changed else 'started' }}"
          # Only the node itself knows every trace of use, such as a setting that was taken back.
          rescue:
            - name: Read why it does not start
              ansible.builtin.command: journalctl --unit raftberry --lines 15 --output cat
              register: journal
              changed_when: false
            - name: Show why
              ansible.builtin.debug: { var: journal.stdout_lines }
            - when: node.role != ''
              block:
                - name: Put the earlier configuration back
                  ansible.builtin.copy:
                    content: "{{ node.configuration }}"
                    dest: /etc/raftberry/conf.d/cluster.toml
                    mode: "0644"
                - name: Run as before
                  ansible.builtin.systemd: { name: raftberry, state: restarted }
            - name: Give up
              ansible.builtin.fail:
                msg: >-
                  The node on {{ inventory_hostname }} does not start with the new files. Its log is above.
                  {{ 'It runs as before.' if node.role else '' }} {{ emptying_recipe if node.is_foreign else '' }}

# A node gets its files only when it may restart, so the next run finishes one that has failed halfway.
- name: Give the members their files, one node at a time
  hosts: raftberry
  become: true
  gather_facts: false
  serial: 1
  vars: *vars
  tasks:
    - *end_dry_run
    - when: node.serves and is_outdated
      block:
        - &await_majority
          vars: { failure: "{{ inventory_hostname }} was not restarted, since the others are no majority without it." }
          block:
            - name: Wait until the others are a majority
              ansible.builtin.command: { cmd: python3 - wait, stdin: "{{ probe }}" }
              register: answer
              changed_when: false
              check_mode: false
              retries: 100
              delay: 3
              until: answer.rc == 0 and (answer.stdout | from_json).may_stop
              when: node.others_needed > 0
          rescue: *fail_with_status
        - block: *write_files
    - when: node.serves
      block: [*start]

- name: Join the hosts that are no members
  hosts: raftberry
  become: true
  gather_facts: false
  any_errors_fatal: true
  vars: *vars
  tasks:
    - *end_dry_run
    - name: Say how a node in use gets the new secret's cluster
      ansible.builtin.debug:
        msg: >-
          {{ inventory_hostname }} has the new files, but continues with its old CA, so this run ends here.
          {% if serving %}Type `sudo systemctl stop raftberry` and `sudo raftberry join {{ serving[0] }} --discard-data`
          on it. `sudo raftberry status` then says how to import its readings.
          {% else %}Type `sudo raftberry backup before.backup` on one HOST that has the data, and
          `sudo systemctl stop raftberry` on all hosts. On HOST, type `sudo raftberry restore before.backup --replace` and
          `sudo systemctl start raftberry`. On each other host, type `sudo raftberry join HOST --discard-data`.
          {% endif %}Then run the playbook again.
      when: keeps_own_cluster
    - &leave_to_owner
      name: Leave the rest to the next run
      ansible.builtin.meta: end_play
      when: groups.raftberry | map('extract', hostvars) | map(attribute='keeps_own_cluster', default=false) is any
    - *look
    - name: Refuse to wait for a node that has kept its own cluster
      ansible.builtin.fail:
        msg: "The node on {{ inventory_hostname }} was in use, and keeps running alone. {{ emptying_recipe }}"
      when: node.is_foreign and not serving
    - *check_members
    # Without --discard-data, this fails on a node that has data. One in quarantine is rebuilt by itself.
    - when: serving | length > 0 and not node.serves and node.role != 'quarantined'
      vars: { failure: "{{ inventory_hostname }} has not joined: {{ join.stderr }}." }
      block:
        - name: Join
          ansible.builtin.command: raftberry join {{ serving[0] | quote }}
          register: join
          # A node does not answer for a moment when it enters its cluster.
          until: join.rc != 3
          changed_when: "'nothing was changed' not in join.stderr"
      rescue: *fail_with_status

- name: Upgrade, one node at a time
  hosts: raftberry
  become: true
  gather_facts: false
  serial: 1
  vars: *vars
  tasks:
    - *end_dry_run
    - *leave_to_owner
    - &await_all
      vars: { failure: "Not all hosts vote and have caught up, as {{ inventory_hostname }} sees it." }
      block:
        - name: Wait until all hosts vote, and have caught up
          ansible.builtin.command: { cmd: python3 - wait, stdin: "{{ probe }}" }
          register: answer
          changed_when: false
          check_mode: false
          retries: 100
          delay: 3
          until: answer.rc == 0 and groups.raftberry is subset((answer.stdout | from_json).ready)
      rescue: *fail_with_status
    - name: Note the voters
      ansible.builtin.set_fact: { node: "{{ node | combine(answer.stdout | from_json) }}" }
    - name: Look for a newer package
      ansible.builtin.apt: { name: raftberry, state: latest }
      check_mode: true
      changed_when: false
      register: simulation
    - when: simulation.stdout | default('') is search('(?m)^Inst raftberry ')
      block:
        - *check_majority
        - *await_majority
        - name: Upgrade the package
          ansible.builtin.apt: { name: raftberry, state: latest }
        - *await_all
    - name: Look for the Python SDK
      ansible.builtin.shell: >-
        dpkg-query --show --showformat '${db:Status-Status} ${Package}\n' python3-raftberry python3-grpcio-raftberry
        | sed -n 's/^installed //p'
      register: sdk
      changed_when: false
      check_mode: false
    - name: Upgrade the Python SDK
      ansible.builtin.apt: { name: "{{ sdk.stdout_lines }}", state: latest }
      when: sdk.stdout_lines | length > 0
    - name: Warn of dead voters
      ansible.builtin.debug: { msg: "{{ removal_recipe }}" }
      when: dead_voters | length > 0

- name: Give the tokens their rights
  hosts: raftberry[0]
  become: true
  gather_facts: false
  tasks:
    - *leave_to_owner
    - name: Set each token
      ansible.builtin.command:
        cmd: raftberry token create {{ item.key | quote }} {{ item.value }} --from-file - -o json
        stdin: "{{ lookup('ansible.builtin.file', item.key + '.token') }}"
      loop: "{{ raftberry_tokens | default({}) | dict2items }}"
      register: token
      changed_when: token.rc == 0 and (token.stdout | from_json).changed
      # Ansible would write the token to the host's system log.
      no_log: true
      failed_when: false
    - name: Report a refused token
      ansible.builtin.fail: { msg: "{{ item }}" }
      loop: "{{ token.results | default([]) | selectattr('rc') | map(attribute='stderr') | list }}"
    - name: Show the warnings, as of a token that has expired
      ansible.builtin.debug: { msg: "{{ item }}" }
      loop: "{{ token.results | default([]) | map(attribute='stderr') | select | list }}"
