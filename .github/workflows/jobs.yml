# Runs jobs of .ci/jobs.toml, each on a machine of its own. The other workflows say which.
name: jobs
on:
  workflow_call:
    inputs:
      jobs:
        description: Names of jobs, as .ci/full takes them
        type: string
        required: true
permissions:
  contents: read
env:
  # A newer clippy has new lints, which would fail unrelated changes.
  RUSTUP_TOOLCHAIN: 1.100.1
jobs:
  table:
    runs-on: ubuntu-26.04
    outputs:
      names: ${{ steps.read.outputs.names }}
    steps:
      - uses: actions/checkout@v7
        with:
          # `stale` compares the files with those of earlier commits.
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile default
      - id: read
        env:
          JOBS: ${{ inputs.jobs }}
        run: |
          names=$(xargs .ci/full --names <<<"$JOBS")
          echo "names=$names" >>"$GITHUB_OUTPUT"
  run:
    name: ${{ matrix.job }}
    needs: table
    if: needs.table.outputs.names != '[]'
    strategy:
      fail-fast: false
      matrix:
        job: ${{ fromJSON(needs.table.outputs.names) }}
    runs-on: ubuntu-26.04
    # Half an hour for the steps, and as much for what they need.
    timeout-minutes: 60
    env:
      JOB: ${{ matrix.job }}
    steps:
      - uses: actions/checkout@v7
        with:
          # The job `newcomer` clones the repository.
          fetch-depth: 0
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile default
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: "25"
      - uses: mamba-org/setup-micromamba@v3
      - uses: actions/cache@v6
        with:
          path: ~/.cache/detcd-peers
          key: etcd-${{ matrix.job }}-${{ hashFiles('sim/worlds/servers/src/obtain.sh') }}
      - name: Allow the user namespaces in which tests confine real servers
        run: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/full "$JOB"
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.job }}
          path: |
            detsim-out
            target/fuzz/failed
          if-no-files-found: ignore
