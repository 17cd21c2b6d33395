#!/usr/bin/env bash
# etcd 3.7.5: with the initial corruption check, members that restart together take about 14 seconds
# longer to serve.
#
# Expected: each member asks its peers for their hashes, and gets an answer or a refusal at once.
# Instead: a member listens on its peer port before its check, but answers there only after it. So
# each one waits out its request timeout of 7 seconds for each peer that is still checking.
# Why it matters: kubeadm turns this check on. After a power cut, the cluster is down for much
# longer than its election takes.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../lib.sh"

etcd_tool etcd 3.7.5
clients=() peers=() cluster=
for number in 0 1 2; do
    free_port
    clients+=("http://127.0.0.1:$port")
    free_port
    peers+=("http://127.0.0.1:$port")
    cluster+=${cluster:+,}m$number=${peers[number]}
done

# restart CHECK: starts all members at one moment, says when the first serves, and kills them.
restart() {
    local number members=() began=$SECONDS
    for number in 0 1 2; do
        "$tool" --name "m$number" --data-dir "$work/m$number" --initial-cluster "$cluster" \
            --listen-peer-urls "${peers[number]}" --initial-advertise-peer-urls "${peers[number]}" \
            --listen-client-urls "${clients[number]}" --advertise-client-urls "${clients[number]}" \
            --feature-gates "InitialCorruptCheck=$1" >"$work/m$number.log" 2>&1 &
        members+=($!)
        started+=($!)
    done
    until grep -qs "ready to serve client requests" "$work"/m?.log; do sleep 0.1; done
    if ((SECONDS - began > 6)); then echo "check=$1: over 6 s"; else echo "check=$1: under 6 s"; fi
    sleep 1
    kill -KILL "${members[@]}"
    wait "${members[@]}" 2>/dev/null || true
    rm "$work"/m?.log
}

story() {
    restart false >/dev/null
    restart false
    restart true
}

shows story <<'END'
check=false: under 6 s
check=true: over 6 s
END
