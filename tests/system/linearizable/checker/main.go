// Command checker asks Porcupine whether a history is linearizable, and prints the verdict as JSON.
//
//	checker HISTORY.jsonl
//
// Linearizability is compositional, so each object is checked alone. The first few that are rejected get a picture,
// HISTORY.jsonl.OBJECT.html. The exit status only tells whether the history could be read.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"sort"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	// The search takes milliseconds for an object. The limit only ends one that has become exponential.
	searchTimeMax = time.Minute
	picturesMax   = 5
)

// verdict names the objects by the result of their search.
type verdict struct {
	Accepted  []string `json:"accepted,omitempty"`
	Rejected  []string `json:"rejected,omitempty"`
	Undecided []string `json:"undecided,omitempty"`
}

func readObjects(source io.Reader) (map[string][]operation, error) {
	objects := map[string][]operation{}
	decoder := json.NewDecoder(source)
	decoder.DisallowUnknownFields()
	for {
		var op operation
		if err := decoder.Decode(&op); err == io.EOF {
			return objects, nil
		} else if err != nil {
			return nil, err
		}
		if !op.isValid() {
			return nil, fmt.Errorf("the model has no such operation: %+v", op)
		}
		objects[op.Object] = append(objects[op.Object], op)
	}
}

func judge(objects map[string][]operation, timeout time.Duration) verdict {
	var found verdict
	for name, history := range objects {
		switch porcupine.CheckOperationsTimeout(model, intervals(history), timeout) {
		case porcupine.Ok:
			found.Accepted = append(found.Accepted, name)
		case porcupine.Illegal:
			found.Rejected = append(found.Rejected, name)
		default:
			found.Undecided = append(found.Undecided, name)
		}
	}
	sort.Strings(found.Rejected)
	return found
}

func draw(history []operation, path string) error {
	_, orders := porcupine.CheckOperationsVerbose(model, intervals(history), searchTimeMax)
	return porcupine.VisualizePath(model, orders, path)
}

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: checker HISTORY.jsonl")
	}
	path := os.Args[1]
	file, err := os.Open(path)
	if err != nil {
		log.Fatal(err)
	}
	objects, err := readObjects(file)
	if err != nil {
		log.Fatal(err)
	}
	found := judge(objects, searchTimeMax)
	for count, name := range found.Rejected {
		if count == picturesMax {
			break
		}
		if err := draw(objects[name], path+"."+name+".html"); err != nil {
			log.Fatal(err)
		}
	}
	if err := json.NewEncoder(os.Stdout).Encode(found); err != nil {
		log.Fatal(err)
	}
}
