# A sweep over the machines of a CI server (GitHub): copy it to `.github/workflows`. Each job of the
# matrix runs its part of the seeds with the same binary, and the last one tells what came of all.
name: sweep
on: workflow_dispatch
jobs:
  build:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v4
      - run: cargo build --release --bin detsim
      - uses: actions/upload-artifact@v4
        with: { name: detsim, path: target/release/detsim }
  part:
    needs: build
    runs-on: ubuntu-latest
    strategy:
      fail-fast: false
      matrix:
        part: [1, 2, 3, 4, 5, 6, 7, 8]
    steps:
      - uses: actions/download-artifact@v4
        with: { name: detsim }
      - run: chmod +x detsim
      # What it finds is told by the last job.
      - run: ./detsim sweep --seeds 1..100000 --shard ${{ matrix.part }}/8 --out part || true
      - uses: actions/upload-artifact@v4
        with: { name: "part-${{ matrix.part }}", path: part }
  all:
    needs: part
    if: ${{ !cancelled() }}
    runs-on: ubuntu-latest
    steps:
      - uses: actions/download-artifact@v4
        with: { name: detsim }
      - uses: actions/download-artifact@v4
        with: { pattern: part-*, path: parts }
      - run: chmod +x detsim && ./detsim merge parts/* --out all
      - if: always()
        uses: actions/upload-artifact@v4
        with: { name: all, path: all }
