# A night of a real etcd on four of GitHub's machines. Copy it to `.github/workflows`, and put in
# your files, detsim's repository and the tag of a release. The last job decides the verdict.
name: nightly
on:
  workflow_dispatch:
  schedule: [{ cron: "0 1 * * *" }]
concurrency: nightly
jobs:
  shard:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        shard: [1/4, 2/4, 3/4, 4/4]
    steps:
      - uses: actions/checkout@v7
      - uses: OWNER/REPO/.github/actions/nightly@TAG
        with:
          args: etcd.service ci/ --server etcd=3.6.18 --budget 1h
          shard: ${{ matrix.shard }}
  night:
    needs: shard
    # A shard that is missing or was cut short makes the night red. "Re-run failed jobs" repairs it.
    if: ${{ !cancelled() }}
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v7
      - uses: OWNER/REPO/.github/actions/nightly@TAG
        with: { merge: true }
