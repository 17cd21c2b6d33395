#!/usr/bin/env bash
# etcd's Go client 3.7.4, package concurrency: an election that was resumed lets two lead at once.
#
# Expected: `ResumeElection` with the arguments that `NewElection` had is the same election, and
# "only one can be the leader at a time", as `Campaign` promises.
# Instead: `NewElection` keeps its candidates under "job/", `ResumeElection` puts them at "job".
# Who resumes, resigns and campaigns again is a candidate that nobody else sees, and both win.
# Why it matters: to resume is what a process does that restarts while it leads. From its next
# campaign on there are two leaders, each with a key in etcd that proves it, and no fault was
# needed.
# shellcheck source=docs/findings/lib.sh
source "$(dirname "$0")/../../lib.sh"

client_program 3.7.4 <<'END'
package main

import (
	"context"
	"fmt"
	"time"

	"go.etcd.io/etcd/client/v3/concurrency"
)

func leader(election *concurrency.Election) string {
	return string(must(election.Leader(ctx)).Kvs[0].Value)
}

func campaign(who string, election *concurrency.Election) {
	patience, end := context.WithTimeout(ctx, 3*time.Second)
	defer end()
	if err := election.Campaign(patience, who); err != nil {
		fmt.Printf("%s does not win: %v\n", who, err)
		return
	}
	fmt.Printf("%s wins and is told that the leader is %s\n", who, leader(election))
}

func main() {
	mine, theirs := must(concurrency.NewSession(etcd)), must(concurrency.NewSession(etcd))
	first := concurrency.NewElection(mine, "job")
	campaign("first", first)
	resumed := concurrency.ResumeElection(mine, "job", first.Key(), first.Rev())
	check(resumed.Resign(ctx))
	fmt.Println("first resumes its election and resigns")
	campaign("first", resumed)
	campaign("second", concurrency.NewElection(theirs, "job"))
	fmt.Printf("first is still told that the leader is %s\n", leader(resumed))
}
END

start_etcd 3.6.17
shows "$program" "$endpoint" <<'END'
first wins and is told that the leader is first
first resumes its election and resigns
first wins and is told that the leader is first
second wins and is told that the leader is second
first is still told that the leader is first
END
