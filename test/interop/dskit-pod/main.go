// Command dskit-pod is a member of a dskit ring as a pod of Tempo runs it, with dskit's default settings: it joins once at its start, at the
// addresses of a headless Service, and never again. It registers an instance in the ring and keeps its heartbeat. Port 3200 tells what it knows,
// and has dskit's pages /memberlist and /ingester/ring, and the configuration.
//
// With INGESTER_FLAGS it takes dskit's flags for memberlist and the ring from there, and dskit's own lifecycler keeps the instance, as in an
// ingester. It then leaves the ring at SIGTERM. Otherwise the instance has one token, and the member ends without a goodbye.
//
// Usage: [CLUSTER_LABEL=LABEL] [HEARTBEAT=2s | INGESTER_FLAGS=FLAGS] dskit-pod MEMBER INSTANCE ADDRESS SERVICE...
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"hash/crc32"
	"html/template"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/go-kit/log"
	"github.com/grafana/dskit/kv/codec"
	"github.com/grafana/dskit/kv/memberlist"
	"github.com/grafana/dskit/ring"
	"github.com/grafana/dskit/services"
	"github.com/prometheus/client_golang/prometheus"
	"go.yaml.in/yaml/v3"
)

const (
	ringKey          = "ring"
	defaultHeartbeat = 2 * time.Second
)

// resolver is a DNSProvider that gives every address of the names, each written as dns+NAME.
type resolver struct {
	mutex sync.Mutex
	found []string
}

func (r *resolver) Resolve(ctx context.Context, names []string) error {
	var found []string
	var failures error
	for _, name := range names {
		addresses, err := net.DefaultResolver.LookupHost(ctx, strings.TrimPrefix(name, "dns+"))
		failures = errors.Join(failures, err)
		for _, address := range addresses {
			found = append(found, net.JoinHostPort(address, "7946"))
		}
	}
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.found = found
	return failures
}

func (r *resolver) Addresses() []string {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	return append([]string(nil), r.found...)
}

func main() {
	name, instance, address, seeds := os.Args[1], os.Args[2], os.Args[3], os.Args[4:]
	var cfg memberlist.KVConfig
	var ingester ring.LifecyclerConfig
	flags := flag.NewFlagSet("INGESTER_FLAGS", flag.ExitOnError)
	cfg.RegisterFlags(flags)
	ingester.RegisterFlags(flags, log.NewNopLogger())
	must(flags.Parse(strings.Fields(os.Getenv("INGESTER_FLAGS"))))
	cfg.NodeName, cfg.RandomizeNodeName = name, false
	cfg.AdvertiseAddr = address
	cfg.ClusterLabel = os.Getenv("CLUSTER_LABEL")
	for _, seed := range seeds {
		cfg.JoinMembers = append(cfg.JoinMembers, "dns+"+seed)
	}
	cfg.Codecs = []codec.Codec{ring.GetCodec()}
	logger := log.With(log.NewLogfmtLogger(log.NewSyncWriter(os.Stderr)), "ts", log.DefaultTimestampUTC)
	service := memberlist.NewKVInitService(&cfg, logger, &resolver{}, prometheus.NewRegistry())
	must(services.StartAndAwaitRunning(context.Background(), service))
	kv, err := service.GetMemberlistKV()
	must(err)
	client, err := memberlist.NewClient(kv, ring.GetCodec())
	must(err)
	ingester.ID, ingester.Addr, ingester.Port = instance, address, 9095
	ingester.RingConfig.KVStore.Store, ingester.RingConfig.KVStore.Prefix = "memberlist", ""
	ingester.RingConfig.KVStore.MemberlistKV = service.GetMemberlistKV
	// A lifecycler serves the ring's page also if it is never started.
	lifecycler, err := ring.NewLifecycler(ingester, nil, "ingester", ringKey, false, logger, prometheus.NewRegistry())
	must(err)
	if flags.NFlag() > 0 {
		go runLifecycler(lifecycler, service)
	} else {
		go beat(client, instance, address, logger)
	}
	http.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		json.NewEncoder(w).Encode(map[string]any{"name": name, "alive": alive(service), "heartbeats": heartbeats(client)})
	})
	http.Handle("/memberlist", service)
	http.Handle("/ingester/ring", lifecycler)
	http.HandleFunc("/config", func(w http.ResponseWriter, _ *http.Request) {
		yaml.NewEncoder(w).Encode(map[string]any{"memberlist": cfg})
	})
	must(http.ListenAndServe(":3200", nil))
}

// runLifecycler ends the process once the instance and the member have left.
func runLifecycler(lifecycler *ring.Lifecycler, gossip *memberlist.KVInitService) {
	terminated, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	must(services.StartAndAwaitRunning(context.Background(), lifecycler))
	<-terminated.Done()
	must(services.StopAndAwaitTerminated(context.Background(), lifecycler))
	must(services.StopAndAwaitTerminated(context.Background(), gossip))
	os.Exit(0)
}

func beat(client *memberlist.Client, instance, address string, logger log.Logger) {
	started, tokens := time.Now(), []uint32{crc32.ChecksumIEEE([]byte(instance))}
	heartbeat, err := time.ParseDuration(os.Getenv("HEARTBEAT"))
	if err != nil {
		heartbeat = defaultHeartbeat
	}
	for ; ; time.Sleep(heartbeat) {
		err := client.CAS(context.Background(), ringKey, func(in any) (any, bool, error) {
			desc := ring.GetOrCreateRingDesc(in)
			desc.AddIngester(instance, address+":9095", "", tokens, ring.ACTIVE, started, false, time.Time{}, nil)
			return desc, true, nil
		})
		if err != nil {
			logger.Log("msg", "the heartbeat was not written", "err", err)
		}
	}
}

// alive asks dskit's status page, the only way to the member list. It lists the members that are not given up.
func alive(service *memberlist.KVInitService) []string {
	page := template.Must(template.New("").Parse("{{range .SortedMembers}}{{.Name}} {{end}}"))
	recorder := httptest.NewRecorder()
	memberlist.NewHTTPStatusHandler(service, page).ServeHTTP(recorder, httptest.NewRequest(http.MethodGet, "/", nil))
	return strings.Fields(recorder.Body.String())
}

// heartbeats gives the last heartbeat of every instance in the ring, in seconds since the epoch.
func heartbeats(client *memberlist.Client) map[string]int64 {
	times := map[string]int64{}
	value, _ := client.Get(context.Background(), ringKey)
	for id, instance := range ring.GetOrCreateRingDesc(value).Ingesters {
		times[id] = instance.Timestamp
	}
	return times
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}
