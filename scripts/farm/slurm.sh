#!/bin/bash
# Submits one night to Slurm: a job array of shards, and a job that merges them.
#
#   slurm.sh SHARDS ARGUMENTS-OF-DETSIM-NIGHTLY...
#   SBATCH_TIMELIMIT=5:00:00 slurm.sh 8 --server etcd=/opt/etcd/etcd --budget 4h
#
# All nodes need the same `detsim` on the PATH, the same etcd, and the current directory. That
# directory holds detsim-archive and detsim-muted.txt, under these names, and the reports in
# nights/. The exit code of the job `detsim-merge` is the night's.
#SBATCH --requeue
#SBATCH --open-mode=append
set -eu

submit() {
    mkdir -p nights
    night=$(mktemp -u "nights/$(date +%F)-XXXX")
    mkdir "$night"
    # A night takes its seeds from the archive, so the one before it must have been merged.
    earlier=$(squeue --me --noheader --name=detsim-merge --format=:%i)
    shards=$(sbatch --parsable --job-name=detsim-shard --array="1-$1" --cpus-per-task=2 --mem=4G \
        ${earlier:+"--dependency=afterany${earlier//$'\n'/}"} \
        --output="$night/%a.log" "$0" shard "$night" "${@:2}")
    # With `afterany`, a shard that never finishes gives a red night, and not a missing one.
    merge=$(sbatch --parsable --job-name=detsim-merge --dependency="afterany:${shards%;*}" \
        --mem=4G --output="$night/merge.log" "$0" merge "$night")
    printf '%s\n' "shards ${shards%;*}" "merge ${merge%;*}" "directory $night"
}

# The exit code cannot tell, because a shard that is interrupted after a failure has that code too.
finished() { [ -e "$1/night.json" ] && [ ! -e "$1/unfinished.json" ]; }

shard() {
    out=$1/shard-$SLURM_ARRAY_TASK_ID
    if finished "$out"; then return; fi
    # Slurm signals detsim too. The task must last until detsim has stopped writing.
    trap : TERM
    # A shard that has found a bug has done its work. The merge reports the bug.
    detsim nightly --resume="$1" --shard auto --jobs "$SLURM_CPUS_PER_TASK" --out "$out" \
        "${@:2}" || finished "$out"
}

merge() {
    # This job may have been requeued too.
    rm -rf "$1/report"
    exec detsim merge "$1"/shard-* --keep-runs 2 --out "$1/report"
}

case ${1:-} in
    shard) shard "${@:2}" ;;
    merge) merge "$2" ;;
    [1-9]*) submit "$@" ;;
    *) echo "usage: $0 SHARDS --server etcd=PATH --budget TIME" >&2 && exit 2 ;;
esac
