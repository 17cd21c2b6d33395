name: A night of detsim
description: Installs detsim, runs a night, keeps the archive of nights, and publishes the report.
inputs:
  args:
    description: "The arguments of `detsim nightly` or `detsim merge`, except --out and --archive. For example: etcd.service ci/ --server etcd=3.6.18 --budget 1h"
  name:
    description: Names the report and the archive. Each series of nights needs its own
    default: night
  shard:
    description: Runs only this part of the night, such as 1/4
  merge:
    description: If true, merges the shards that earlier jobs of this workflow ran
    default: "false"
  downloads:
    description: The URL of a directory with the release's files, if you keep a mirror
  token:
    description: Reads the releases of this action's repository. If that is private, the default token cannot
    default: ${{ github.token }}
runs:
  using: composite
  steps:
    - uses: $/.github/actions/setup
      with:
        downloads: ${{ inputs.downloads }}
        token: ${{ inputs.token }}
    - id: setup
      shell: bash
      env:
        ARGS: ${{ inputs.args }}
        NAME: ${{ inputs.name }}
        SHARD: ${{ inputs.shard }}
      run: |
        # The arguments name the release of etcd, and detsim's version pins its patch.
        etcd=$(cat - "$RUNNER_TEMP/detsim/bin/detsim" <<<"$ARGS" | sha256sum | cut -c 1-16)
        {
          echo "etcd=detsim-etcd/$etcd"
          # A cache cannot be replaced. Each attempt saves a new one, and restores the newest.
          echo "nights=detsim-nights/$NAME/$GITHUB_RUN_ID-$GITHUB_RUN_ATTEMPT"
          # Each attempt at a shard has its own artifact, so that the merge sees the failures of all.
          echo "artifact=$NAME${SHARD:+.shard-${SHARD%/*}.attempt-$GITHUB_RUN_ATTEMPT}"
        } >>"$GITHUB_OUTPUT"
    - uses: actions/cache/restore@v6
      with:
        path: detsim-archive
        key: ${{ steps.setup.outputs.nights }}
        restore-keys: detsim-nights/${{ inputs.name }}/
    - id: etcd
      if: inputs.merge != 'true'
      uses: actions/cache/restore@v6
      with:
        path: ~/.cache/detcd-peers
        key: ${{ steps.setup.outputs.etcd }}
    - if: inputs.merge == 'true'
      uses: actions/download-artifact@v8
      with:
        pattern: ${{ inputs.name }}.shard-*
        path: detsim-out/${{ inputs.name }}.shards
    - id: night
      shell: bash
      env:
        ARGS: ${{ inputs.args }}
        MERGE: ${{ inputs.merge }}
        OUT: detsim-out/${{ inputs.name }}
        SHARD: ${{ inputs.shard }}
      run: exec "$GITHUB_ACTION_PATH/night.sh"
    # A red night is to be remembered too.
    - if: always() && steps.night.outcome != 'skipped' && !inputs.shard
      uses: actions/cache/save@v6
      with:
        path: detsim-archive
        key: ${{ steps.setup.outputs.nights }}
    - if: ${{ !cancelled() && steps.etcd.outcome == 'success' && steps.etcd.outputs.cache-hit != 'true' }}
      uses: actions/cache/save@v6
      with:
        path: ~/.cache/detcd-peers
        key: ${{ steps.setup.outputs.etcd }}
    - if: always() && steps.night.outcome != 'skipped'
      uses: actions/upload-artifact@v7
      with:
        name: ${{ steps.setup.outputs.artifact }}
        path: detsim-out/${{ inputs.name }}
        overwrite: true
