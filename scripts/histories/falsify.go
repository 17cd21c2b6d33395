package main

import (
	"math/rand"
	"slices"

	"go.etcd.io/etcd/tests/v3/robustness/model"
	"go.etcd.io/etcd/tests/v3/robustness/report"
)

// A falsification changes one answer at random. It returns false if none is of its kind.
type falsification func([]report.ClientReport) bool

// firstOf applies the changes in random order until one succeeds.
func firstOf(changes []func() bool) bool {
	rand.Shuffle(len(changes), func(i, j int) { changes[i], changes[j] = changes[j], changes[i] })
	return slices.ContainsFunc(changes, func(change func() bool) bool { return change() })
}

func ofAnswer(change func(model.EtcdRequest, *model.MaybeEtcdResponse) bool) falsification {
	return func(reports []report.ClientReport) bool {
		var changes []func() bool
		for _, r := range reports {
			for i, operation := range r.KeyValue {
				changes = append(changes, func() bool {
					answer := operation.Output.(model.MaybeEtcdResponse)
					isChanged := answer.Error == "" && change(operation.Input.(model.EtcdRequest), &answer)
					r.KeyValue[i].Output = answer
					return isChanged
				})
			}
		}
		return firstOf(changes)
	}
}

// ofPair changes a pair that a read returned, of the newest or of an old revision.
func ofPair(isChosen func(*model.RangeRequest) bool, change func(*model.KeyValue)) falsification {
	return ofAnswer(func(request model.EtcdRequest, answer *model.MaybeEtcdResponse) bool {
		if answer.Range == nil || len(answer.Range.KVs) == 0 || !isChosen(request.Range) {
			return false
		}
		change(&answer.Range.KVs[0])
		return true
	})
}

// ofWatch changes a watch at a response with events that is followed by another one.
func ofWatch(change func(watch *model.WatchOperation, at int) bool) falsification {
	return func(reports []report.ClientReport) bool {
		var changes []func() bool
		for _, r := range reports {
			for i, watch := range r.Watch {
				for at := 0; at+1 < len(watch.Responses); at++ {
					if len(watch.Responses[at].Events) > 0 && len(watch.Responses[at+1].Events) > 0 {
						changes = append(changes, func() bool { return change(&r.Watch[i], at) })
					}
				}
			}
		}
		return firstOf(changes)
	}
}

func ofEvent(change func(*model.WatchEvent) bool) falsification {
	return ofWatch(func(w *model.WatchOperation, at int) bool { return change(&w.Responses[at].Events[0]) })
}

var (
	newest = func(r *model.RangeRequest) bool { return r.Revision == 0 }
	old    = func(r *model.RangeRequest) bool { return r.Revision != 0 }
	forged = model.ToValueOrHash("forged")
)

var falsifications = map[string]falsification{
	"read-value":     ofPair(newest, func(kv *model.KeyValue) { kv.Value = forged }),
	"read-version":   ofPair(newest, func(kv *model.KeyValue) { kv.Version++ }),
	"old-read-value": ofPair(old, func(kv *model.KeyValue) { kv.Value = forged }),
	"write-revision": ofAnswer(func(_ model.EtcdRequest, answer *model.MaybeEtcdResponse) bool {
		if answer.Txn == nil || answer.Revision <= 2 {
			return false
		}
		answer.Revision--
		return true
	}),
	"compaction-refused": ofAnswer(func(_ model.EtcdRequest, answer *model.MaybeEtcdResponse) bool {
		if answer.Compact == nil {
			return false
		}
		answer.EtcdResponse = model.EtcdResponse{ClientError: "mvcc: required revision has been compacted"}
		return true
	}),
	"watch-ordered": ofWatch(func(w *model.WatchOperation, at int) bool {
		first, second := &w.Responses[at], &w.Responses[at+1]
		first.Events, second.Events = second.Events, first.Events
		return true
	}),
	"watch-unique": ofWatch(func(w *model.WatchOperation, at int) bool {
		events := w.Responses[at].Events
		w.Responses[at].Events = append(events, events[len(events)-1])
		return true
	}),
	"watch-reliable": ofWatch(func(w *model.WatchOperation, at int) bool {
		if at == 0 {
			return false
		}
		w.Responses = slices.Delete(w.Responses, at, at+1)
		return true
	}),
	"watch-resumable": ofWatch(func(w *model.WatchOperation, at int) bool {
		if at > 0 || w.Request.Revision <= 0 {
			return false
		}
		w.Responses = w.Responses[1:]
		return true
	}),
	"watch-atomic": ofWatch(func(w *model.WatchOperation, at int) bool {
		head, tail := w.Responses[at], w.Responses[at]
		if len(head.Events) < 2 || head.Events[0].Revision != head.Events[1].Revision {
			return false
		}
		head.Events, tail.Events = head.Events[:1], tail.Events[1:]
		w.Responses = slices.Replace(w.Responses, at, at+1, head, tail)
		return true
	}),
	"watch-bookmarkable": ofWatch(func(w *model.WatchOperation, at int) bool {
		next := w.Responses[at+1]
		early := model.WatchResponse{IsProgressNotify: true, Revision: next.Events[0].Revision, Time: next.Time}
		w.Responses = slices.Insert(w.Responses, at+1, early)
		return true
	}),
	"watch-filter": ofWatch(func(w *model.WatchOperation, _ int) bool {
		w.Request.Key += "other"
		return true
	}),
	"watch-is-create": ofEvent(func(event *model.WatchEvent) bool {
		event.IsCreate = !event.IsCreate
		return true
	}),
	"watch-prev-kv": ofEvent(func(event *model.WatchEvent) bool {
		if event.PrevValue != nil {
			event.PrevValue.Value = forged
		}
		return event.PrevValue != nil
	}),
	"watch-wrong-event": ofEvent(func(event *model.WatchEvent) bool {
		event.Value = forged
		return true
	}),
}
