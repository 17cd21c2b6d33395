# Runs every job, and then makes and tries a release. For a tag, it also publishes it.
name: release
on:
  workflow_dispatch:
  push:
    tags: ["v[0-9]*"]
permissions:
  contents: read
jobs:
  checks:
    uses: ./.github/workflows/jobs.yml
    with:
      jobs: all
  make:
    needs: checks
    runs-on: ubuntu-26.04
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
      TAG: ${{ github.ref_type == 'tag' && github.ref_name || '' }}
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile default
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - uses: mamba-org/setup-micromamba@v3
      - run: scripts/release/make.sh --tag "$TAG"
      - run: scripts/release/try.sh
      - uses: ./.github/actions/nightly
        with:
          downloads: file://${{ github.workspace }}/target/dist
          args: bootstrap/new-three --server etcd=3.7 --seeds 1
      - uses: actions/upload-artifact@v7
        with: { name: dist, path: target/dist }
  # A job of its own, so that no build script runs with the right to write.
  publish:
    if: github.ref_type == 'tag'
    needs: make
    runs-on: ubuntu-26.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with: { name: dist }
      - run: gh release create "$GITHUB_REF_NAME" --notes-file notes.txt ./*.tar.gz SHA256SUMS
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
