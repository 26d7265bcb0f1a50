# Once a week: does a locked library have a known vulnerability, and would the newest versions work?
# The executable freezes its libraries, so only a release with a new lock file mends them.
name: Libraries

on:
  schedule:
    - cron: "43 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

env:
  # The container's user does not own the checkout.
  GIT_CONFIG_COUNT: "1"
  GIT_CONFIG_KEY_0: safe.directory
  GIT_CONFIG_VALUE_0: "*"

jobs:
  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - run: packaging/scripts/lock --audit

  newest:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: buildpack-deps:bookworm-scm
      # The tests and the build make namespaces.
      options: --privileged --init --shm-size 512m
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      # It installs Python.
      - run: script/setup
      - run: packaging/scripts/lock --newest >>"$GITHUB_STEP_SUMMARY"
      - uses: actions/upload-artifact@v7
        with:
          name: lock
          path: |
            pyproject.toml
            packaging/requirements.lock
      # Before the tests, whose tools could hide that the lock lacks one.
      - run: script/build-deb
      - run: .ci/run
