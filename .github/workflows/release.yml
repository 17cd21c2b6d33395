# A tag such as v0.1.0 builds detsim, detcd and detcdutl for the README's platforms, and publishes
# them as a release. Started by hand, it only builds and tries them.
name: release
on:
  workflow_dispatch:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read
jobs:
  build:
    strategy:
      matrix:
        # The oldest runners, because a binary needs at least the glibc that it was built with.
        include:
          - { runner: ubuntu-22.04, platform: x86_64-linux }
          - { runner: ubuntu-22.04-arm, platform: aarch64-linux }
    runs-on: ${{ matrix.runner }}
    env:
      NAME: detcd-${{ matrix.platform }}
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install stable --profile minimal
      - run: cargo +stable build --locked --release --bin detsim --bin detcd --bin detcdutl
      - name: Pack
        run: |
          mkdir "$NAME"
          cp target/release/{detsim,detcd,detcdutl} LICENSE server/shell/detcd.service "$NAME"
          tar --create --gzip --file "$NAME.tar.gz" "$NAME"
      - name: Try the archive, outside the repository
        run: |
          tar --extract --file "$NAME.tar.gz" --directory "$RUNNER_TEMP"
          cd "$RUNNER_TEMP/$NAME"
          ./detcdutl version
          ./detsim run bootstrap --seed 1 --check-determinism
          ./detsim run bootstrap/new-three --seed 1 --strict --world process --server detcd=./detcd
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ env.NAME }}
          path: ${{ env.NAME }}.tar.gz
  # The server is for Linux. The simulator is for any machine.
  simulator:
    runs-on: macos-14
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install stable --profile minimal
      - run: cargo +stable run --locked -p detsim-cli -- run bootstrap --seed 1 --check-determinism
  publish:
    if: github.ref_type == 'tag'
    needs: [build, simulator]
    runs-on: ubuntu-latest
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          merge-multiple: true
      - run: sha256sum -- *.tar.gz > SHA256SUMS
      - run: gh release create "$GITHUB_REF_NAME" --generate-notes ./*.tar.gz SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
