# Makes one secured cluster of the hosts in the group `raftberry`, and upgrades it one node at a time.
# cluster.secret and each token's NAME.token lie beside this file. docs/provisioning.md explains it.
- name: Install
  hosts: raftberry
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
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
    - name: Read the earlier list of members
      ansible.builtin.slurp: { src: /etc/raftberry/conf.d/cluster.toml }
      register: earlier
      failed_when: false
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
    - name: Copy the secret
      ansible.builtin.copy: { src: cluster.secret, dest: /etc/raftberry/cluster.secret, mode: "0600" }
      diff: false
      register: secret
    - name: Name the members
      ansible.builtin.copy:
        dest: /etc/raftberry/conf.d/cluster.toml
        mode: "0644"
        content: |
          [node]
          name = "{{ inventory_hostname }}"

          [cluster]
          secret_file = "/etc/raftberry/cluster.secret"

          [cluster.initial_members]
          {% for host in groups.raftberry | sort %}
          "{{ host }}" = "{{ hostvars[host].ansible_host | default(host) }}:7441"
          {% endfor %}
      register: configuration
    - name: Install the package
      ansible.builtin.apt: { name: raftberry, update_cache: true }
      register: package

- name: Start, one node at a time
  hosts: raftberry
  become: true
  gather_facts: false
  serial: 1
  tasks:
    - name: Run with the present files
      ansible.builtin.systemd:
        name: raftberry
        enabled: true
        state: "{{ 'restarted' if (secret is changed or configuration is changed) and package is not changed else 'started' }}"

- name: Join the hosts that are no members
  hosts: raftberry
  become: true
  gather_facts: false
  any_errors_fatal: true
  vars:
    own: "{{ status.stdout | from_json | selectattr('name', 'eq', inventory_hostname) | first }}"
    serving: "{{ ansible_play_hosts | map('extract', hostvars) | selectattr('cluster') | map(attribute='inventory_hostname') | list }}"
  tasks:
    - name: Ask each node, once its election is over
      ansible.builtin.command: raftberry status -o json
      register: status
      changed_when: false
      failed_when: false
      check_mode: false
      retries: 10
      delay: 3
      until: status.rc == 0 or status.stdout is search('"(founding|joining|removed|quarantined)"')
    - name: Note its cluster, if that has a majority and this secret
      ansible.builtin.set_fact:
        cluster: "{{ 'id ' + own.cluster_id if status.rc == 0 and not own.alarms | select('match', 'secret:') | list else '' }}"
    - name: Refuse to choose between two clusters
      ansible.builtin.fail: { msg: "The hosts are in different clusters: see `sudo raftberry status` on them." }
      when: serving | map('extract', hostvars, 'cluster') | unique | length > 1
    - name: List the members
      ansible.builtin.command: raftberry members list -o json
      when: cluster | length > 0
      register: present
      changed_when: false
      check_mode: false
    # A removed host that was wiped looks like a new one, except that the members have listed it before.
    - name: Refuse to bring a removed host back
      vars:
        names: "{{ hostvars[serving[0]].present.stdout | from_json | map(attribute='name') | list }}"
        lists: "{{ serving | map('extract', hostvars, 'earlier') | map(attribute='content', default='') | map('b64decode') | join }}"
        entry: '[\s{,"'']{{ inventory_hostname | regex_escape }}["'']?\s*='
      ansible.builtin.fail:
        msg: >-
          {{ inventory_hostname }} is no member, and this run has not added it to the list. If it was removed, take it
          out of the inventory. To add it, type `sudo raftberry join {{ serving[0] }}` on it.
      when:
        - serving | length > 0 and inventory_hostname not in names
        - lists is search(entry) or 'initial_members' not in lists
    # Without --discard-data, this fails on a node that has data or was removed. One in quarantine is rebuilt by itself.
    - name: Join
      ansible.builtin.command: raftberry join {{ serving[0] | quote }}
      when: serving | length > 0 and not cluster and own.role != 'quarantined'
      register: join
      # A node does not answer for a moment when it enters its cluster.
      until: join.rc != 3
      changed_when: "'nothing was changed' not in join.stderr"

- name: Upgrade, one node at a time
  hosts: raftberry
  become: true
  gather_facts: false
  serial: 1
  tasks:
    - &whole
      name: Wait until all hosts vote, and have caught up
      # A snapshot may take hours, so time with progress uses up no retry. Nodes before 0.7.0 report none.
      # Listing the tokens needs a majority, and all that it has committed.
      ansible.builtin.shell: |
        while raftberry status -o json 2>/dev/null | grep -q '"catch_up_progressing": *true'; do sleep 3; done
        ! raftberry status -o json | grep -q '"catching_up"' &&
          raftberry token list >/dev/null && raftberry members list -o json
      register: members
      changed_when: false
      check_mode: false
      retries: 100
      delay: 3
      until: >-
        members.rc == 0 and groups.raftberry is subset(
          members.stdout | from_json | selectattr('voter') | selectattr('connected') | map(attribute='name') | list)
    - name: Upgrade the package
      ansible.builtin.apt: { name: raftberry, state: latest }
    - *whole

- name: Give the tokens their rights
  hosts: raftberry[0]
  become: true
  gather_facts: false
  tasks:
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
