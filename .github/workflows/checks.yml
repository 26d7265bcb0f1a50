# Once a week: the checks that take too long for each push. A check that cannot run here fails the job too.
name: Long checks

on:
  schedule:
    - cron: "17 2 * * 0"
  workflow_dispatch:

permissions:
  contents: read

env:
  # The container's user does not own the checkout.
  GIT_CONFIG_COUNT: "1"
  GIT_CONFIG_KEY_0: safe.directory
  GIT_CONFIG_VALUE_0: "*"

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    container:
      image: buildpack-deps:bookworm-scm
      # The checks make namespaces, mounts and containers of their own.
      options: --privileged --init --shm-size 1g
    steps:
      - uses: actions/checkout@v7
        with:
          # The check `upgrade` needs the releases.
          fetch-depth: 0
      # It brings the Python that Home Assistant needs.
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
          generate-run-shell: false
      - run: script/check all
      - if: always()
        uses: actions/upload-artifact@v7
        with:
          name: checks
          path: build/checks
