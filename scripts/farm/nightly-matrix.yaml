# A night of a team's own scenarios over four machines (GitHub): copy it to `.github/workflows`.
# The shards read the archive; the last job merges them, decides the verdict and saves the archive.
#
# The variable DETSIM_URL is the address of a release's archive, detcd-x86_64-linux.tar.gz.
name: nightly
on:
  workflow_dispatch:
  schedule:
    - cron: "0 1 * * *"
concurrency: nightly
env:
  DETSIM_URL: ${{ vars.DETSIM_URL }}
jobs:
  shard:
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    steps:
      - uses: actions/checkout@v4
      - run: |
          curl -fsSL "$DETSIM_URL" | tar -xz --strip-components=1 -C "$RUNNER_TEMP"
          echo "$RUNNER_TEMP" >> "$GITHUB_PATH"
      - uses: actions/cache/restore@v4
        with:
          path: detsim-archive
          key: nights-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: nights-
      # A shard that is missing or was cut short makes the merged night red.
      - run: detsim nightly ci --budget 1h --shard ${{ matrix.shard }}/4 --out shard || true
      - uses: actions/upload-artifact@v4
        with: { name: "shard-${{ matrix.shard }}", path: shard, overwrite: true }
  night:
    needs: shard
    if: ${{ !cancelled() }}
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - run: |
          curl -fsSL "$DETSIM_URL" | tar -xz --strip-components=1 -C "$RUNNER_TEMP"
          echo "$RUNNER_TEMP" >> "$GITHUB_PATH"
      - uses: actions/cache/restore@v4
        with:
          path: detsim-archive
          key: nights-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: nights-
      - uses: actions/download-artifact@v4
        with: { pattern: shard-*, path: shards }
      - run: detsim merge shards/* --keep-runs 2 --out night
      - if: always()
        uses: actions/cache/save@v4
        with:
          path: detsim-archive
          key: nights-${{ github.run_id }}-${{ github.run_attempt }}
      - if: always()
        run: cat night/night.md >> "$GITHUB_STEP_SUMMARY"
      - if: always()
        uses: actions/upload-artifact@v4
        with: { name: night, path: night, overwrite: true }
