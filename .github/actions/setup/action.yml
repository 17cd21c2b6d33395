name: Set up detsim
description: Installs detsim, detcd and detcdutl from the release of this action's version.
inputs:
  downloads:
    description: The URL of a directory with the release's files, if you keep a mirror
runs:
  using: composite
  steps:
    - shell: bash
      env:
        DOWNLOADS: ${{ inputs.downloads }}
        REPOSITORY: ${{ github.action_repository }}
      run: '"$GITHUB_ACTION_PATH/install.sh"'
