package main

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// inTurn parses operations that do not overlap: "KIND OUTCOME [VALUE [EXPECTED [REVISION]]]; ...".
func inTurn(text string) map[string][]operation {
	var history []operation
	for position, line := range strings.Split(text, ";") {
		op := operation{CallNs: int64(10 * position), ReturnNs: int64(10*position + 5)}
		fmt.Sscan(line, &op.Kind, &op.Outcome, &op.Value, &op.Expected, &op.Revision)
		history = append(history, op)
	}
	return map[string][]operation{"object": history}
}

func TestLinearizableHistoriesAreAccepted(t *testing.T) {
	for name, text := range map[string]string{
		"a key's life":                  "get ok 0; put ok 1; cas ok 2 1; cas mismatch 3 1; get ok 2; delete ok; delete mismatch; cas ok 4 0",
		"an unknown put never applies":  "put ok 1; put unknown 2; get ok 1",
		"an unknown put applies late":   "put unknown 1; put ok 2; get ok 2; get ok 1",
		"only a mismatch sees the put":  "put ok 1; put unknown 2; cas mismatch 3 1",
		"an unknown cas applies":        "put ok 1; cas unknown 2 1; get ok 1; get ok 2",
		"an unknown cas cannot apply":   "put ok 1; cas unknown 2 7; get ok 1",
		"an unknown delete applies":     "delete unknown; put ok 1; get ok 1; get ok 0",
		"a late reading is not latest":  "write ok 2; write ok 1; latest ok 2",
		"an unknown write applies late": "write unknown 2; write ok 1; latest ok 1; latest ok 2",
		"a pair's life":                 "list ok 0; transact ok 1 0; transact mismatch 2 0; transact unknown 3 1; list ok 3",
		"a read tells the revision":     "put unknown 1; get ok 1 0 8; get ok 1 0 8",
	} {
		if found := judge(inTurn(text), time.Hour); len(found.Accepted) != 1 {
			t.Errorf("%s: %+v", name, found)
		}
	}
}

func TestAnomaliesAreRejected(t *testing.T) {
	for name, text := range map[string]string{
		"a stale get":                    "put ok 1; put ok 2; get ok 1",
		"a lost put":                     "put ok 1; get ok 0",
		"a stale latest":                 "write ok 1; write ok 2; latest ok 1",
		"a late reading is latest":       "write ok 2; write ok 1; latest ok 1",
		"a refused put applies":          "put refused 1; get ok 1",
		"an unknown put applies early":   "get ok 1; put unknown 1",
		"an unknown put is undone":       "put ok 1; put unknown 2; get ok 2; get ok 1",
		"an unknown put applies twice":   "put unknown 1; get ok 1; put ok 2; get ok 1",
		"an unknown cas ignores its key": "put ok 1; cas unknown 2 7; get ok 2",
		"a put has two revisions":        "put ok 1 0 8; get ok 1 0 9",
		"two swaps of one value":         "put ok 1; cas ok 2 1; cas ok 3 1",
		"half a transaction":             "transact ok 1 0; transact unknown 2 1; list ok -1",
		"two transactions of one pair":   "transact ok 1 0; transact ok 2 1; transact ok 3 1",
		"a false mismatch":               "put ok 1; cas mismatch 2 1",
		"a mismatch applies":             "put ok 1; cas mismatch 2 7; get ok 2",
		"a deleted key returns":          "put ok 1; delete ok; get ok 1",
		"a delete misses its key":        "put ok 1; delete mismatch",
		"a delete finds a missing key":   "delete ok",
	} {
		if found := judge(inTurn(text), time.Hour); len(found.Rejected) != 1 {
			t.Errorf("%s: %+v", name, found)
		}
	}
}

func TestAReadBesideAPutMaySeeTheOldValue(t *testing.T) {
	objects := inTurn("put ok 1; put ok 2; get ok 1; get ok 2")
	objects["object"][1].ReturnNs = 100
	if found := judge(objects, time.Hour); len(found.Accepted) != 1 {
		t.Errorf("%+v", found)
	}
}

func TestASearchThatTimesOutIsUndecided(t *testing.T) {
	// To reject the read, the search must try each of the 2^60 subsets of the puts.
	text := strings.Repeat("put unknown 1;", 60) + "get ok 2"
	if found := judge(inTurn(text), time.Millisecond); len(found.Undecided) != 1 {
		t.Errorf("%+v", found)
	}
}

func TestLinesOutsideTheModelAreErrors(t *testing.T) {
	for _, line := range []string{
		`{"kind": "query", "outcome": "ok"}`,
		`{"kind": "get", "outcome": "unknown"}`,
		`{"kind": "get", "outcome": "ok", "call_ns": 1}`,
		`{"kind": "get", "outcome": "ok", "result": 1}`,
		`{"kind": "get", "outc`,
	} {
		if _, err := readObjects(strings.NewReader(line)); err == nil {
			t.Errorf("%s was read", line)
		}
	}
}
