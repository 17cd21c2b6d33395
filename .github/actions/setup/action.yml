name: Set up detsim
description: Installs detsim, detcd and detcdutl from the release of this action's version. Without one, it builds and caches them.
inputs:
  downloads:
    description: The URL of a directory with the release's files, if you keep a mirror
  token:
    description: Reads the releases of this action's repository. If that is private, the default token cannot
    default: ${{ github.token }}
runs:
  using: composite
  steps:
    - id: download
      shell: bash
      env:
        DOWNLOADS: ${{ inputs.downloads }}
        REPOSITORY: ${{ github.action_repository || github.repository }}
        TOKEN: ${{ inputs.token }}
      run: '"$GITHUB_ACTION_PATH/install.sh" download'
    - id: built
      if: steps.download.outputs.build
      uses: actions/cache/restore@v6
      with:
        path: ${{ runner.temp }}/detsim/bin
        key: ${{ steps.download.outputs.build }}
    - if: steps.download.outputs.build
      shell: bash
      run: '"$GITHUB_ACTION_PATH/install.sh" build'
    # Saved at once, because a job that finds a bug fails, and would then save nothing.
    - if: steps.download.outputs.build && steps.built.outputs.cache-hit != 'true'
      uses: actions/cache/save@v6
      with:
        path: ${{ runner.temp }}/detsim/bin
        key: ${{ steps.download.outputs.build }}
