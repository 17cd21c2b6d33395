package main

// This file keeps the measurements, and prints them with the worst row first.

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"text/tabwriter"
	"time"
)

// A cost is the CPU time of one call or command, and the peak memory in bytes.
type cost struct {
	cpu    time.Duration
	memory int64
	// isCut says that the process was stopped early, so that the figures are lower bounds.
	isCut bool
}

type cell struct {
	row   string
	scale int
	side  side
}

var samples = map[cell][]cost{}

func (t trial) record(row string, measured cost) {
	at := cell{t.suite + ": " + row, t.scale, t.side}
	samples[at] = append(samples[at], measured)
	fmt.Fprintf(os.Stderr, "%s, x%d, side %d: %v\n", at.row, at.scale, at.side, measured)
}

func (c cost) String() string {
	bound := ""
	if c.isCut {
		bound = ">"
	}
	return fmt.Sprintf("%s%.4g ms\t%.0f MiB", bound, c.cpu.Seconds()*1e3, float64(c.memory)/(1<<20))
}

func median(costs []cost) cost {
	middle := func(by func(a, b cost) int) cost {
		return slices.SortedFunc(slices.Values(costs), by)[len(costs)/2]
	}
	result := middle(func(a, b cost) int { return cmp.Compare(a.cpu, b.cpu) })
	result.memory = middle(func(a, b cost) int { return cmp.Compare(a.memory, b.memory) }).memory
	return result
}

// A pair is a measurement with the one that it is divided by.
type pair struct {
	name         string
	cost, anchor cost
}

func (p pair) cpu() float64    { return p.cost.cpu.Seconds() / p.anchor.cpu.Seconds() }
func (p pair) memory() float64 { return float64(p.cost.memory) / float64(p.anchor.memory) }

// pairs divides each of our cells for which anchor names another one, worst first.
func pairs(anchor func(cell) (other cell, name string)) (all []pair) {
	for at, costs := range samples {
		if other, name := anchor(at); at.side == ours && other != at && samples[other] != nil {
			all = append(all, pair{name, median(costs), median(samples[other])})
		}
	}
	slices.SortFunc(all, func(a, b pair) int { return cmp.Compare(b.cpu(), a.cpu()) })
	return all
}

func printPairs(heading string, all []pair) {
	table := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintf(table, "\nCPU\tmemory\t%s\t\trow\n", heading)
	for _, p := range all {
		fmt.Fprintf(table, "%.2f\t%.2f\t%v\t%v\t%s\n", p.cpu(), p.memory(), p.cost, p.anchor, p.name)
	}
	check(table.Flush())
}

func count(all []pair, holds func(pair) bool) int {
	return len(slices.DeleteFunc(slices.Clone(all), func(p pair) bool { return !holds(p) }))
}

// printComparison prints our cost as a share of the peer's.
func printComparison() {
	all := pairs(func(at cell) (cell, string) {
		return cell{at.row, at.scale, peer}, fmt.Sprintf("%s, x%d", at.row, at.scale)
	})
	if len(all) == 0 {
		return
	}
	printPairs("ours\t\tpeer", all)
	fmt.Printf("\nOf %d rows, %d need more CPU time than the peer and %d more memory (target: none).\n",
		len(all), count(all, func(p pair) bool { return p.cpu() > 1 }),
		count(all, func(p pair) bool { return p.memory() > 1 }))
	fmt.Printf("%d need at most half of its CPU time (target: nine in ten). The median is %.2f (target: 0.25).\n",
		count(all, func(p pair) bool { return p.cpu() <= 0.5 }), all[len(all)/2].cpu())
}

// printGrowth prints, for the rows without a peer, what ten times the input costs.
func printGrowth() {
	all := pairs(func(at cell) (cell, string) {
		if at.scale != 10 || samples[cell{at.row, at.scale, peer}] != nil {
			return at, ""
		}
		return cell{at.row, 1, ours}, at.row
	})
	if len(all) == 0 {
		return
	}
	printPairs("x10\t\tx1", all)
	fmt.Printf("\nOf %d rows, %d grow more than 13 times in CPU time or 11 times in memory (target: none).\n",
		len(all), count(all, func(p pair) bool { return p.cpu() > 13 || p.memory() > 11 }))
}
