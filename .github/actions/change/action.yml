name: A change under detsim
description: Installs detsim, judges what a pull request changes in etcd's deployment files, and publishes the report.
inputs:
  args:
    description: "The arguments of `detsim rehearse`, except --since and --out. For example: etcd.service ci/ --server etcd=3.6.18"
    required: true
  since:
    description: The revision to compare with. By default, it is the base of the pull request, or the commit before a push
  name:
    description: Names the report. Each cluster needs its own
    default: change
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
      run: |
        # The arguments name the release of etcd, and detsim's version pins its patch.
        etcd=$(cat - "$RUNNER_TEMP/detsim/bin/detsim" <<<"$ARGS" | sha256sum | cut -c 1-16)
        echo "etcd=detsim-etcd/$etcd" >>"$GITHUB_OUTPUT"
    - id: etcd
      uses: actions/cache/restore@v6
      with:
        path: ~/.cache/detcd-peers
        key: ${{ steps.setup.outputs.etcd }}
    - id: change
      shell: bash
      env:
        ARGS: ${{ inputs.args }}
        SINCE: ${{ inputs.since || github.event.pull_request.base.sha || github.event.before }}
        OUT: detsim-out/${{ inputs.name }}
      run: exec "$GITHUB_ACTION_PATH/change.sh"
    - if: ${{ !cancelled() && steps.etcd.outcome == 'success' && steps.etcd.outputs.cache-hit != 'true' }}
      uses: actions/cache/save@v6
      with:
        path: ~/.cache/detcd-peers
        key: ${{ steps.setup.outputs.etcd }}
    - if: always() && steps.change.outcome != 'skipped'
      uses: actions/upload-artifact@v7
      with:
        name: ${{ inputs.name }}
        path: detsim-out/${{ inputs.name }}
        overwrite: true
