# The quick jobs of .ci/jobs.toml, which `.ci/run` runs too, and those that fit beside them.
name: pull request
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  quick:
    uses: ./.github/workflows/jobs.yml
    with:
      jobs: quick etcd-tests scenarios guides sweep-tests workflows
