# Creates a cluster, upgrades it, and gives programs access. See docs/operating/ansible.md.

- name: Examine the machines
  hosts: corum
  become: true
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0 # or Ansible goes on after a machine has become unreachable
  tasks:
    - name: Refuse a dry run
      ansible.builtin.fail:
        msg: The commands of corum cannot predict their changes. Leave out --check.
      when: ansible_check_mode

    - name: Find out whether the machine has a complete home, and since when
      ansible.builtin.shell: |
        cd /var/lib/etcd || exit 0
        if [ -e etcd.env ] && [ ! -e founding ]; then stat --format=%Y tls/sealing.key; fi
      register: corum_home
      changed_when: false

    - name: Group the machines that have one
      ansible.builtin.group_by:
        key: "{{ 'corum_replica_homes' if corum_replica | default(false) | bool else 'corum_voter_homes' }}"
      when: corum_home.stdout != ''
      changed_when: false

    # A machine that was left out may have the cluster, and a replica has its data.
    - name: Never create a second cluster
      ansible.builtin.assert:
        that:
          - ansible_play_hosts | length == groups.corum | length
          - groups.corum_replica_homes is undefined
        fail_msg: No voter in this run has a home. Leave out --limit, or see `corum recover`.
      when: groups.corum_voter_homes is undefined
      run_once: true

    - name: Let the oldest voter manage the cluster, or the first machine create it
      ansible.builtin.add_host:
        name: "{{ (voters | sort(attribute='corum_home.stdout') | map(attribute='inventory_hostname') | list + groups.corum) | first }}"
        groups: corum_manager
      vars:
        voters: "{{ groups.corum_voter_homes | default([]) | map('extract', hostvars) }}"
      changed_when: false

- name: Install or upgrade one machine at a time
  hosts: corum
  become: true
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  serial: 1
  tasks:
    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ corum_package }}"
        dest: /var/cache/corum.deb
        mode: "0644"

    - name: Compare its version with the installed one
      ansible.builtin.shell: |
        wanted=$(dpkg-deb --field /var/cache/corum.deb Version) || exit
        found=$(dpkg-query --show --showformat='${db:Status-Status} ${Version}' corum)
        if [ "$found" != "installed $wanted" ]; then echo differs; fi
      register: corum_version
      changed_when: false

    - name: Change the package
      when: corum_version.stdout == 'differs'
      block:
        # The new package's doctor answers, because releases up to 0.6.0 lack --can-stop.
        - name: Check that the cluster keeps serving without this machine
          ansible.builtin.shell: |
            set -e
            new=$(mktemp -d /var/cache/corum.XXXXXX)
            trap 'rm -r "$new"' EXIT
            dpkg-deb --extract /var/cache/corum.deb "$new"
            "$new/usr/lib/corum/bin/python3" "$new/usr/bin/corum" doctor --can-stop
          when: corum_home.stdout != ''
          register: corum_can_stop
          until: corum_can_stop is succeeded
          retries: 2
          delay: 10
          changed_when: false
          tags: can_stop

        - name: Install the package, which restarts the member
          ansible.builtin.command: >-
            apt-get install --yes --no-remove -o DPkg::Lock::Timeout=300
            -o Dpkg::Options::=--force-confold /var/cache/corum.deb
          environment: { DEBIAN_FRONTEND: noninteractive }
          changed_when: true

        - name: Wait until the member serves again
          corum:
            command: [join, "-"]
          when: corum_home.stdout != ''

- name: Create the cluster
  hosts: corum_manager
  become: true
  gather_facts: false
  vars:
    place: &place
      address: "{{ corum_address | default(hostvars[inventory_hostname].ansible_host) | default(inventory_hostname) }}"
      name: "{{ corum_name | default(false) }}"
      replica: "{{ corum_replica | default(false) | bool }}"
  tasks:
    # With the store, it refuses to make an empty cluster in place of one that has a backup.
    - name: Set up the first member
      corum:
        command: [init]
        options: "{{ place | combine({'backup': corum_home.stdout == '' and corum_backup | default(false)}) }}"
        variables: "{{ corum_backup_variables | default({}) }}"

- name: Add one machine at a time
  hosts: corum:!corum_manager
  become: true
  gather_facts: false
  any_errors_fatal: true
  max_fail_percentage: 0
  serial: 1
  vars:
    place: *place
    role: &role
      tiebreaker: "{{ corum_tiebreaker | default(false) | bool }}"
      no-tiebreaker: "{{ not corum_tiebreaker | default(true) | bool }}"
  tasks:
    - name: Invite the machine
      corum:
        command: [invite]
        options: "{{ place | combine(role) }}"
      delegate_to: "{{ groups.corum_manager[0] }}"
      register: corum_invite
      failed_when: false
      no_log: true

    - name: Show why that has failed
      ansible.builtin.fail:
        msg: "{{ corum_invite.msg }}"
      when: corum_invite.invitation is undefined

    - name: Join, and wait until the member serves
      corum:
        command: [join, "-"]
        stdin: "{{ corum_invite.invitation }}"

- name: Configure the cluster
  hosts: corum_manager
  become: true
  gather_facts: false
  vars:
    place: *place
    role: *role
  tasks:
    - name: Mark this machine as a tiebreaker, or end that
      corum:
        command: [invite]
        options: "{{ place | combine(role) }}"
      when: corum_tiebreaker is defined
      no_log: true

    - name: Keep a backup. Copy /var/lib/etcd/backup.key to a safe place yourself
      corum:
        command: [backup, use, "{{ corum_backup }}"]
        variables: "{{ corum_backup_variables | default({}) }}"
      when: corum_backup is defined

    - name: Let the backup's bucket vote, or end that
      corum:
        command: [witness, "{{ 'add' if corum_witness | bool else 'remove' }}"]
      when: corum_witness is defined

    - name: Add further names to the members' certificates
      corum:
        command: [authority, names]
        options: { add: "{{ corum_client_names }}" }
      when: corum_client_names is defined

    - name: Give the programs access
      corum:
        command: [access, add, "{{ item.key }}", "--output=/etc/corum/{{ item.key }}"]
        options: "{{ item.value }}"
      loop: "{{ corum_programs | default({}) | dict2items }}"

- name: Hand out the programs' files
  hosts: corum_clients
  become: true
  gather_facts: false
  tasks:
    - name: Read the files
      ansible.builtin.slurp:
        src: /etc/corum/{{ item.0 }}/{{ item.1 }}
      loop: "{{ corum_logins | product(['ca.crt', 'client.crt', 'client.key', 'env']) | list }}"
      delegate_to: "{{ groups.corum_manager[0] }}"
      register: corum_files
      no_log: true

    - name: Make their folders
      ansible.builtin.file:
        path: /etc/corum/{{ item }}
        state: directory
        mode: "0755"
      loop: "{{ [''] + corum_logins | list }}"

    - name: Write them for the program's user
      ansible.builtin.copy:
        content: "{{ item.content | b64decode }}"
        dest: "{{ item.source }}"
        owner: "{{ corum_logins[item.item.0] }}"
        mode: "0600"
      loop: "{{ corum_files.results }}"
      diff: false
      no_log: true
