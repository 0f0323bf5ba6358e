# On a tag such as v0.5.0: builds the artefacts, attaches them to a release and pushes the images.
name: release
on:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read
env:
  RUSTUP_TOOLCHAIN: 1.100.1

jobs:
  # Each binary is built on its own architecture, because profile-guided optimization runs it.
  binary:
    strategy:
      matrix:
        include:
          - {arch: x86_64, runner: ubuntu-24.04}
          - {arch: aarch64, runner: ubuntu-24.04-arm}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - name: Check that the tag names this version
        run: test "$GITHUB_REF_NAME" = "v$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)"
      - uses: mamba-org/setup-micromamba@v2
      - uses: actions/setup-python@v6
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: scripts/packages clients
      - run: scripts/packaging/toolchain ${{ matrix.arch }} scripts/packaging/pgo
      - name: Test the binary through its wheel
        run: ROOKERY=$PWD/target/pgo/rookery tests/python/run
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.arch }}
          path: target/pgo/rookery
          if-no-files-found: error

  publish:
    needs: binary
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v4
        with: {persist-credentials: false}
      - uses: actions/download-artifact@v4
        with: {path: target/binaries}
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      # This runner's AppArmor denies the user namespaces that buildah needs without root.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - name: Package
        run: |
          chmod +x target/binaries/*/rookery
          make package ROOKERY=target/binaries/x86_64/rookery:target/binaries/aarch64/rookery
      - name: Check that both wheels suit old systems
        run: ls target/dist/rookery_kafka-*-manylinux_2_28_{x86_64,aarch64}.whl
      - name: Push the images
        env:
          TOKEN: ${{ github.token }}
        run: |
          skopeo login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$TOKEN"
          for archive in target/dist/*-multiarch.tar; do
            name=$(basename "$archive" -multiarch.tar)
            tar -xf "$archive" -C "$RUNNER_TEMP"
            skopeo copy --all "dir:$RUNNER_TEMP/$name" "docker://ghcr.io/${GITHUB_REPOSITORY,,}:${name#rookery-}"
          done
      - name: Create the release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          notes="[Release notes]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/docs/changelog.md)"
          gh release create "$GITHUB_REF_NAME" --verify-tag --notes "$notes" target/dist/*
