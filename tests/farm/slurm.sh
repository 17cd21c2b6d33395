#!/usr/bin/env bash
# Runs scripts/farm/slurm.sh on a real Slurm with one node, and requeues its jobs.
# shellcheck source=tests/farm/nights.sh
source "$(dirname "$0")/nights.sh"

# Slurm resolves addresses with AI_ADDRCONFIG, for which 127.0.0.1 does not count.
ip address add 127.0.0.2/8 dev lo
export SLURM_CONF=$work/slurm.conf
mkdir state spool
cat >slurm.conf <<CONF
ClusterName=test
SlurmctldHost=localhost(127.0.0.1)
# A requeued job waits until its credential has expired.
AuthInfo=socket=$work/munge.socket,cred_expire=10
StateSaveLocation=$work/state
SlurmdSpoolDir=$work/spool
SlurmctldPidFile=$work/slurmctld.pid
SlurmdPidFile=$work/slurmd.pid
MailProg=/bin/true
MinJobAge=3600
# The template must ask for it.
JobRequeue=0
ProctrackType=proctrack/linuxproc
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU_Memory
SchedulerParameters=sched_interval=1,batch_sched_delay=0
SlurmdParameters=config_overrides
NodeName=localhost NodeAddr=127.0.0.1 CPUs=4 RealMemory=16000
PartitionName=all Nodes=ALL Default=YES
CONF
mungekey --keyfile munge.key
munged --foreground --key-file munge.key --socket "$work/munge.socket" --pid-file munge.pid \
    --seed-file munge.seed &>munged.log &
await test -S munge.socket
slurmctld -D &>slurmctld.log &
slurmd -D &>slurmd.log &
await sinfo

# submit ARGUMENT...: sets `shards`, `merge` and `night`.
submit() {
    "$root/scripts/farm/slurm.sh" 2 --server "etcd=$ETCD" "$@" >submitted
    read -r _ shards _ merge _ night < <(xargs <submitted)
}
has_ended() { scontrol show job "$1" | grep -E 'JobState=(COMPLETED|FAILED)'; }
result() {
    await has_ended "$1"
    scontrol show job "$1" | grep -oE '\b(Restarts|ExitCode)=[0-9:]+' | xargs
}

submit "${first_night[@]}"
await is_halfway "$night/shard-1"
scontrol requeue "${shards}_1"
same "the merge reports the bug" "Restarts=0 ExitCode=7:0" "$(result "$merge")"
same "only the eviction restarts a shard" "Restarts=1 ExitCode=0:0" "$(result "${shards}_1")"
check_first_night "$night" "$night/1.log"

before=$(cat "$night/1.log")
scontrol requeue "${shards}_1"
same "a finished shard can be requeued" "Restarts=2 ExitCode=0:0" "$(result "${shards}_1")"
same "it then runs nothing" "$before" "$(cat "$night/1.log")"
scontrol requeue "$merge"
same "the merge can be requeued" "Restarts=1 ExitCode=7:0" "$(result "$merge")"
check_first_night "$night" "$night/1.log"

mute "$night"
submit "${second_night[@]}"
second=$night second_merge=$merge
submit "${second_night[@]}"
scancel "${shards}_2"
same "a muted bug fails no night" "Restarts=0 ExitCode=0:0" "$(result "$second_merge")"
check_second_night "$second"
same "a cancelled shard fails the merge" "Restarts=0 ExitCode=5:0" "$(result "$merge")"
same "a night waits for the one before it" \
    "Night 3: red, shard 2/2 is missing and 1 muted failure" \
    "$(grep -m1 ^Night "$night/merge.log")"
