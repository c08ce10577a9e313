# Builds every platform's binary, packs once, runs the tarballs on each platform, and publishes those
# same tarballs. A manual run does everything except publish. See docs/internals/releasing.md.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

concurrency: release-${{ github.ref }}

jobs:
  tag:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: 26, package-manager-cache: false }
      - if: github.ref_type == 'tag'
        run: node scripts/release/tag.mjs "$GITHUB_REF_NAME"

  test:
    needs: tag
    uses: ./.github/workflows/test.yml

  build:
    needs: tag
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: x86_64-unknown-linux-gnu, runner: ubuntu-latest }
          - { target: aarch64-unknown-linux-gnu, runner: ubuntu-latest }
          - { target: x86_64-unknown-linux-musl, runner: ubuntu-latest }
          - { target: aarch64-unknown-linux-musl, runner: ubuntu-latest }
          - { target: x86_64-apple-darwin, runner: macos-latest }
          - { target: aarch64-apple-darwin, runner: macos-latest }
          - { target: x86_64-pc-windows-msvc, runner: windows-latest }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: 26, package-manager-cache: false }
      # Pinned together with Zig, which must understand the linker flags that rustc passes.
      - uses: dtolnay/rust-toolchain@master
        with: { toolchain: "1.100", targets: "${{ matrix.target }}", components: llvm-tools }
      - if: runner.os == 'Linux'
        run: |
          python3 -m venv "$RUNNER_TEMP/zig"
          "$RUNNER_TEMP/zig/bin/pip" install -r scripts/release/requirements.txt
          echo "$RUNNER_TEMP/zig/bin" >> "$GITHUB_PATH"
      - run: npm ci
      - run: node scripts/release/build.mjs ${{ matrix.target }}
      - uses: actions/upload-artifact@v7
        with:
          name: native-${{ matrix.target }}
          path: native/*.node
          if-no-files-found: error
          overwrite: true
      # Only one job uploads the loader: merging artifacts can corrupt files that share a name.
      - if: matrix.target == 'x86_64-unknown-linux-gnu'
        uses: actions/upload-artifact@v7
        with:
          name: native-loader
          path: native/binding.cjs
          if-no-files-found: error
          overwrite: true

  pack:
    needs: build
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with: { node-version: 26, package-manager-cache: false }
      - run: npm ci
      - uses: actions/download-artifact@v8
        with: { pattern: native-*, path: native, merge-multiple: true }
      - run: npm run build -- --typescript
      - run: npm run pack:local -- packed --all
      # Uploaded before the rehearsal, which runs packages that are not in the lock file.
      - uses: actions/upload-artifact@v7
        with: { name: packed, path: packed, if-no-files-found: error, overwrite: true }
      - run: npm run release:rehearse -- packed

  smoke:
    needs: pack
    strategy:
      fail-fast: false
      matrix:
        include:
          - { platform: linux-x64-gnu, runner: ubuntu-latest, image: "node:26" }
          - { platform: linux-arm64-gnu, runner: ubuntu-24.04-arm, image: "node:26" }
          - { platform: linux-x64-musl, runner: ubuntu-latest, image: "node:26-alpine" }
          - { platform: linux-arm64-musl, runner: ubuntu-24.04-arm, image: "node:26-alpine" }
          - { platform: darwin-x64, runner: macos-15-intel }
          - { platform: darwin-arm64, runner: macos-latest }
          - { platform: win32-x64-msvc, runner: windows-latest }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with: { name: packed, path: packed }
      - if: runner.os == 'Linux'
        run: >-
          docker run --rm --volume "$PWD:/source:ro" --workdir /source ${{ matrix.image }}
          node scripts/release/smoke.mjs packed ${{ matrix.platform }}
      - if: runner.os != 'Linux'
        uses: actions/setup-node@v7
        with: { node-version: 26, package-manager-cache: false }
      - if: runner.os != 'Linux'
        run: node scripts/release/smoke.mjs packed ${{ matrix.platform }}

  publish:
    if: github.event_name == 'push'
    needs: [test, smoke]
    runs-on: ubuntu-latest
    timeout-minutes: 20
    permissions:
      contents: read
      id-token: write
    steps:
      - uses: actions/checkout@v7
      # Trusted publishing needs npm 11.5.1 or later.
      - uses: actions/setup-node@v7
        with: { node-version: 26, package-manager-cache: false }
      - uses: actions/download-artifact@v8
        with: { name: packed, path: packed }
      - run: |
          node scripts/release/publish.mjs packed --provenance \
            --tag "$GITHUB_REF_NAME" --registry "$(npm config get registry)"
