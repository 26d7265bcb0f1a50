name: Test

on:
  push:
    branches: ["**"]
  pull_request:
  workflow_call:

permissions:
  contents: read

env:
  # The container's user does not own the checkout.
  GIT_CONFIG_COUNT: "1"
  GIT_CONFIG_KEY_0: safe.directory
  GIT_CONFIG_VALUE_0: "*"

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        debian: [bookworm, trixie]
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container:
      # Debian with git.
      image: buildpack-deps:${{ matrix.debian }}-scm
      # Some tests make network namespaces, and many kill processes that an init must collect.
      options: --privileged --init --shm-size 512m
    steps:
      - uses: actions/checkout@v7
      - run: .ci/run
