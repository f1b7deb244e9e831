// Writes and reads through the hash ring, as Tempo's distributors, queriers and ingesters do. A trace is only an ID.
//
// A client serves POST and GET on /traces/ID. Each needs a quorum of the ID's ingesters, by dskit's own replication strategy.
// An ingester serves the same on its ring address. It keeps one file per trace in DATA_DIR, so that its traces survive a restart.
package main

import (
	"context"
	"fmt"
	"hash/crc32"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/grafana/dskit/ring"
	"github.com/grafana/dskit/services"
	"github.com/prometheus/client_golang/prometheus"
)

var ingesterClient = http.Client{Timeout: 5 * time.Second}

func (m *member) serveTraffic(role, dir string, lifecycler *ring.Lifecycler) {
	if role == "ingester" {
		m.checkReady = lifecycler.CheckReady
		go serveStore(filepath.Join(dir, m.instance))
		return
	}
	ingesters, err := ring.New(m.ingester.RingConfig, "ingester", ringKey, m.logger, prometheus.NewRegistry())
	must(err)
	must(services.StartAndAwaitRunning(context.Background(), ingesters))
	http.HandleFunc("POST /traces/{id}", replicate(ingesters, ring.Write))
	http.HandleFunc("GET /traces/{id}", replicate(ingesters, ring.Read))
}

// replicate forwards a request to the trace's ingesters. It succeeds if a quorum responds, and one of those has the trace.
func replicate(ingesters *ring.Ring, operation ring.Operation) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		replicas, err := ingesters.Get(crc32.ChecksumIEEE([]byte(r.PathValue("id"))), operation, nil, nil, nil)
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		results, err := replicas.Do(r.Context(), 0, func(_ context.Context, instance *ring.InstanceDesc) (any, error) {
			return forward(r, instance.Addr)
		})
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		} else if !slices.Contains(results, any(true)) {
			http.NotFound(w, r)
		}
	}
}

// forward reports whether the ingester has the trace after the request.
func forward(r *http.Request, address string) (bool, error) {
	request, err := http.NewRequest(r.Method, "http://"+address+r.URL.Path, nil)
	if err != nil {
		return false, err
	}
	response, err := ingesterClient.Do(request)
	if err != nil {
		return false, err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusInternalServerError {
		return false, fmt.Errorf("%s responded with %s", address, response.Status)
	}
	return response.StatusCode == http.StatusOK, nil
}

func serveStore(dir string) {
	must(os.MkdirAll(dir, 0o755))
	fileOf := func(r *http.Request) string { return filepath.Join(dir, filepath.Base(r.PathValue("id"))) }
	store := http.NewServeMux()
	store.HandleFunc("POST /traces/{id}", func(w http.ResponseWriter, r *http.Request) {
		if err := os.WriteFile(fileOf(r), nil, 0o644); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	store.HandleFunc("GET /traces/{id}", func(w http.ResponseWriter, r *http.Request) {
		if _, err := os.Stat(fileOf(r)); err != nil {
			w.WriteHeader(http.StatusNotFound)
		}
	})
	must(http.ListenAndServe(":9095", store))
}
