package main

// Linearizability of single keys, judged by porcupine from values and times alone.

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
	clientv3 "go.etcd.io/etcd/client/v3"
)

const (
	get  = "get"
	put  = "put"
	swap = "swap" // compare, then put; with an empty Value, compare and delete
	end  = "end"  // follows all answered requests; unanswered ones without effect come after it

	searchTimeout = 2 * time.Minute
)

// A request's output is the key's previous value ("" if absent), or nil without an answer.
type request struct{ Kind, Key, Expected, Value string }

func (in request) op() clientv3.Op {
	read, write := clientv3.OpGet(in.Key), clientv3.OpPut(in.Key, in.Value)
	switch {
	case in.Kind == get:
		return read
	case in.Kind == put:
		return clientv3.OpPut(in.Key, in.Value, clientv3.WithPrevKV())
	case in.Value == "":
		write = clientv3.OpDelete(in.Key)
	}
	unchanged := clientv3.Compare(clientv3.Value(in.Key), "=", in.Expected)
	return clientv3.OpTxn([]clientv3.Cmp{unchanged}, []clientv3.Op{write}, []clientv3.Op{read})
}

func (in request) result(r clientv3.OpResponse) (before string, revision int64) {
	switch {
	case in.Kind == get:
		return firstValue(r.Get().Kvs), r.Get().Header.Revision
	case in.Kind == put:
		return string(r.Put().PrevKv.GetValue()), r.Put().Header.Revision
	case r.Txn().Succeeded:
		return in.Expected, r.Txn().Header.Revision
	}
	return firstValue(r.Txn().Responses[0].GetResponseRange().Kvs), r.Txn().Header.Revision
}

func (in request) changes(before string) bool {
	return in.Kind == put || in.Kind == swap && before == in.Expected
}

var registerModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, output any) (bool, any) {
		switch in := input.(request); {
		case in.Kind == end || state == end:
			return true, end
		case in.changes(state.(string)):
			return output == nil || output == state, in.Value
		}
		return output == state, state
	},
	DescribeOperation: func(input, output any) string { return fmt.Sprintf("%v -> %v", input, output) },
}

func (h *history) checkRegisters(report string) {
	seen, last := map[any]bool{"": true}, int64(0)
	for _, o := range h.operations {
		seen[o.Output], last = true, max(last, o.Return)
	}
	byKey := map[string][]porcupine.Operation{}
	for _, o := range h.operations {
		in := o.Input.(request)
		if o.Output == nil {
			if !seen[in.Value] {
				continue // it explains no answer, and would double the search
			}
			o.Return = last + 2
		}
		byKey[in.Key] = append(byKey[in.Key], o)
	}
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		operations := append(byKey[key], porcupine.Operation{Input: request{Kind: end}, Call: last + 1, Return: last + 1})
		if result, info := porcupine.CheckOperationsVerbose(registerModel, operations, searchTimeout); result != porcupine.Ok {
			must(porcupine.VisualizePath(registerModel, info, report))
			h.findings.add("linearizability", "the history of %s is %s; see %s", key, result, report)
			return
		}
	}
}
