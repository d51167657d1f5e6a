package main

import (
	"testing"
	"time"
)

func TestSecondHolders(t *testing.T) {
	at := func(s int64) time.Time { return time.Unix(s, 0) }
	held := func(key string, from, to int64) tenure { return tenure{"lock", key, at(from), at(to)} }
	queue := map[string]place{"a": {1, 4, at(10)}, "b": {2, 5, at(12)}, "c": {3, 0, time.Time{}}}
	for name, c := range map[string]struct {
		tenures []tenure
		want    int
	}{
		"in turn":                         {[]tenure{held("a", 0, 10), held("b", 10, 12), held("c", 12, 20)}, 0},
		"a lease ends under its holder":   {[]tenure{held("a", 0, 30), held("b", 10, 12)}, 0},
		"an answer is briefly under way":  {[]tenure{held("a", 0, 10), held("b", 13, 14), held("c", 12, 20)}, 0},
		"granted while the first holds":   {[]tenure{held("a", 0, 10), held("b", 5, 6)}, 1},
		"granted long after the key went": {[]tenure{held("a", 0, 10), held("b", 16, 17), held("c", 12, 20)}, 1},
	} {
		if got := secondHolders(c.tenures, queue); got != c.want {
			t.Errorf("%s: %d second holders, expected %d", name, got, c.want)
		}
	}
}
