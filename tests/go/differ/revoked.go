package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// Corum cancels a watch whose user loses the permission to read it, and Go's etcd does not.
// dropRevoked checks each such cancellation against the reference's own permission check, and
// then cancels the watch there too, so that all later events stay comparable.
func dropRevoked(ref, sut *Side) (want, got []string) {
	for slot, theirs := range ref.streams {
		tested := sut.streams[slot]
		if theirs == nil || tested == nil {
			continue
		}
		// The refusal of an empty range arrives behind all earlier cancellations.
		tested.create(&pb.WatchCreateRequest{Key: []byte("b"), RangeEnd: []byte("a")})
		running := tested.liveIDs()
		for _, id := range theirs.liveIDs() {
			refusal := theirs.createAgain(id)
			ended := !slices.Contains(running, id)
			switch {
			case ended && strings.Contains(refusal, "etcdserver: "):
				theirs.cancelWatch(id)
				theirs.forgetCancellation(id)
				tested.forgetCancellation(id)
			case ended || strings.Contains(refusal, "permission denied"):
				want = append(want, fmt.Sprintf("stream %d watch %d ended = %v", slot, id, !ended))
				got = append(got, fmt.Sprintf("stream %d watch %d ended = %v", slot, id, ended))
			}
		}
	}
	return want, got
}

func mayRevoke(o *Op) bool {
	return slices.Contains([]string{
		"Auth.AuthEnable", "Auth.UserDelete", "Auth.UserChangePassword", "Auth.UserRevokeRole",
		"Auth.RoleDelete", "Auth.RoleGrantPermission", "Auth.RoleRevokePermission",
	}, o.Method)
}

func (st *stream) liveIDs() []int64 {
	st.mu.Lock()
	defer st.mu.Unlock()
	return slices.Sorted(maps.Keys(st.live))
}

// createAgain returns the answer to a new watch on the range of an existing one.
func (st *stream) createAgain(id int64) string {
	const probeID = sentinelID + 1
	st.mu.Lock()
	first := st.live[id]
	st.mu.Unlock()
	answer := st.create(&pb.WatchCreateRequest{Key: first.Key, RangeEnd: first.RangeEnd, WatchId: probeID})
	st.cancelWatch(probeID)
	st.forgetCancellation(probeID)
	return strings.Join(answer, ", ")
}

func (st *stream) forgetCancellation(id int64) {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.log[id] = slices.DeleteFunc(st.log[id], func(line string) bool { return strings.HasPrefix(line, "canceled ") })
}
