# Every job of .ci/jobs.toml, once a night. Started by hand, it runs the jobs that you name.
name: nightly
on:
  schedule:
    - cron: "23 1 * * *"
  workflow_dispatch:
    inputs:
      jobs:
        description: Names of jobs, as .ci/full takes them
        default: all
permissions:
  contents: read
jobs:
  night:
    uses: ./.github/workflows/jobs.yml
    with:
      jobs: ${{ inputs.jobs || 'all' }}
