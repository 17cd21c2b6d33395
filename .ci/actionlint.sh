#!/usr/bin/env bash
# Runs actionlint on the workflows, on our actions, and on the samples that use them.
set -euo pipefail
cd "$(dirname "$0")/.."

# actionlint knows the inputs of an action only by its local path, and lacks the newest runners.
actionlint() { command actionlint -ignore 'label "(ubuntu-26.04|ubuntu-26.04-arm)" is unknown' "$@"; }
lint() { sed -E 's,OWNER/REPO(.*)@TAG,.\1,; s,uses: \$/,uses: ./,' | actionlint -stdin-filename "$1" -; }

actionlint .github/workflows/*.yml
for sample in scripts/farm/*-matrix.yaml; do lint "$sample" <<<"$(<"$sample")"; done
for guide in docs/nightly-ci.md docs/pull-requests.md; do
    awk '/^```/ && within { exit } within; /^```yaml/ { within = 1 }' $guide | lint $guide
done
# It does not read the steps of an action, so each is rewritten as a reusable workflow.
for action in .github/actions/*/action.yml; do
    sed -E '/^description:/d; /^inputs:/,$ s/^/    /
        s/^ +inputs:/on:\n  workflow_call:\n&/; s/description:.*/type: string/
        s/^ +runs:/jobs:\n  action:/; s/using: composite/runs-on: ubuntu-latest/' "$action" |
        lint "$action"
done
