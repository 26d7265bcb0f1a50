# For a tag like v0.8.0: the packages for amd64 and arm64, attached to the release and in a signed apt repository on
# GitHub Pages, with the manual in manual/. packaging/README.md says what the repository's settings need.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

concurrency: release

env:
  # The container's user does not own the checkout.
  GIT_CONFIG_COUNT: "1"
  GIT_CONFIG_KEY_0: safe.directory
  GIT_CONFIG_VALUE_0: "*"

jobs:
  test:
    uses: ./.github/workflows/test.yml

  manual:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
      pages: read
    container:
      image: buildpack-deps:bookworm-scm
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - id: pages
        uses: actions/configure-pages@v6
      - run: script/site --build dist/manual
        env:
          SITE_PATH: ${{ steps.pages.outputs.base_path }}/manual
          SITE_SOURCE_URL: ${{ github.server_url }}/${{ github.repository }}/blob/${{ github.ref_name }}
      - uses: actions/upload-artifact@v7
        with:
          name: manual
          path: dist/manual
          if-no-files-found: error

  build:
    # A job can replace the artifacts of others, so the site's tools have ended before the packages exist.
    needs: [test, manual]
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: buildpack-deps:bookworm-scm
      # The build changes into a root of its own, with its own mounts.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v7
        with:
          # The time of the sources' last commit is built into the executable, and the check `upgrade` needs the releases.
          fetch-depth: 0
      # It runs the checks package, install and upgrade first.
      - run: script/release --install --tag "$GITHUB_REF_NAME" --unsigned dist/packages
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: checks
          path: build/checks
      - uses: actions/upload-artifact@v7
        with:
          name: packages
          path: dist/packages/*.deb
          if-no-files-found: error

  # Only this job gets the key. The others install tools without hashes, which could read it from /proc.
  sign:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    permissions:
      contents: read
      pages: read
    container:
      image: buildpack-deps:bookworm-scm
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages
      - id: pages
        uses: actions/configure-pages@v6
      - run: packaging/scripts/require reprepro gpg:gnupg
        env:
          RAFTBERRY_INSTALL: "yes"
      - run: packaging/scripts/repo --url "$URL" dist/apt packages/*.deb
        env:
          URL: ${{ steps.pages.outputs.base_url }}
          RAFTBERRY_RELEASE_KEY: ${{ secrets.RAFTBERRY_RELEASE_KEY }}
      - uses: actions/download-artifact@v8
        with:
          name: manual
          path: dist/apt/manual
      - uses: actions/upload-pages-artifact@v5
        with:
          path: dist/apt

  publish:
    needs: sign
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      id-token: write
    environment:
      name: github-pages
      url: ${{ steps.deployment.outputs.page_url }}
    steps:
      - id: deployment
        uses: actions/deploy-pages@v5

  attach:
    needs: sign
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: packages
          path: packages
      - run: packaging/scripts/attach "$GITHUB_REF_NAME" packages
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
