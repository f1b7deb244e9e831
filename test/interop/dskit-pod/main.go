// Command dskit-pod is a member of a dskit ring as a pod of Tempo runs it, with dskit's default settings: it joins once at its start, at the
// addresses of a headless Service, and never again.
//
// Usage: [CLUSTER_LABEL=LABEL] [HEARTBEAT=2s | INGESTER_FLAGS=FLAGS] dskit-pod [-role=ROLE] [-http=:3200] MEMBER INSTANCE ADDRESS SERVICE...
//
// The role is also read from the environment variable ROLE:
//
//	idle             serves HTTP and is ready, but does not open the gossip port, like Tempo's query-frontend
//	client           gossips and registers no instance, like a querier
//	ingester         registers an instance in the hash ring "ring" and keeps its heartbeat (the default)
//	partition-owner  owns the partition with the number that ends INSTANCE, like Tempo's live-store (partitions.go)
//
// INGESTER_FLAGS holds dskit's flags for memberlist and the ring, and those of partitions.go. With them, dskit's own lifecycler keeps an ingester's
// instance, and the member leaves at SIGTERM. Without them the instance has one token, and the member exits without leaving. A partition owner
// always leaves at SIGTERM.
//
// Every role serves:
//
//	/                          the member's name, the alive members and the ingesters' heartbeats, as JSON
//	/ready                     200, but an ingester with DATA_DIR waits for its lifecycler
//	/config, /status/config    the memberlist configuration
//	/memberlist                dskit's page
//	POST /gossip[?role=ROLE]   makes an idle member start to gossip, by default as a client
//
// A member that gossips also serves dskit's page /ingester/ring. Clients and partition owners serve the pages of partitions.go.
// If DATA_DIR is set, members also serve writes and reads through the hash ring (traffic.go).
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"hash/crc32"
	"html/template"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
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

// resolver is a DNSProvider that gives every address of the names, each written as dns+NAME or dns+NAME:PORT.
type resolver struct {
	mutex sync.Mutex
	found []string
}

func (r *resolver) Resolve(ctx context.Context, names []string) error {
	var found []string
	var failures error
	for _, name := range names {
		name = strings.TrimPrefix(name, "dns+")
		host, port, err := net.SplitHostPort(name)
		if err != nil {
			host, port = name, "7946"
		}
		addresses, err := net.DefaultResolver.LookupHost(ctx, host)
		failures = errors.Join(failures, err)
		for _, address := range addresses {
			found = append(found, net.JoinHostPort(address, port))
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

var gossipingRoles = []string{"client", "ingester", "partition-owner"}

type member struct {
	name, instance, address string
	hasFlags                bool
	ingester                ring.LifecyclerConfig
	partitions              partitionConfig
	logger                  log.Logger
	service                 *memberlist.KVInitService
	isStarted               atomic.Bool
	// client is nil while the member is idle.
	client atomic.Pointer[memberlist.Client]
	// checkReady is nil unless the member is an ingester that serves traffic.
	checkReady func(context.Context) error
}

func main() {
	role := flag.String("role", cmp.Or(os.Getenv("ROLE"), "ingester"), "idle, "+strings.Join(gossipingRoles, ", "))
	listen := flag.String("http", ":3200", "address of the HTTP server")
	flag.Parse()
	if flag.NArg() < 3 {
		flag.Usage()
		os.Exit(2)
	}
	m := &member{name: flag.Arg(0), instance: flag.Arg(1), address: flag.Arg(2)}
	var cfg memberlist.KVConfig
	flags := flag.NewFlagSet("INGESTER_FLAGS", flag.ExitOnError)
	cfg.RegisterFlags(flags)
	m.ingester.RegisterFlags(flags, log.NewNopLogger())
	m.partitions.registerFlags(flags)
	must(flags.Parse(strings.Fields(os.Getenv("INGESTER_FLAGS"))))
	m.hasFlags = flags.NFlag() > 0
	cfg.NodeName, cfg.RandomizeNodeName = m.name, false
	cfg.AdvertiseAddr = m.address
	cfg.ClusterLabel = os.Getenv("CLUSTER_LABEL")
	for _, seed := range flag.Args()[3:] {
		cfg.JoinMembers = append(cfg.JoinMembers, "dns+"+seed)
	}
	cfg.Codecs = []codec.Codec{ring.GetCodec(), ring.GetPartitionRingCodec()}
	m.logger = log.With(log.NewLogfmtLogger(log.NewSyncWriter(os.Stderr)), "ts", log.DefaultTimestampUTC)
	// dskit opens the gossip port only when someone asks this service for its KV.
	m.service = memberlist.NewKVInitService(&cfg, m.logger, &resolver{}, prometheus.NewRegistry())
	must(services.StartAndAwaitRunning(context.Background(), m.service))
	if *role != "idle" {
		must(m.gossip(*role))
	}
	http.HandleFunc("/", m.serveSummary)
	http.HandleFunc("/ready", m.serveReady)
	http.Handle("/memberlist", m.service)
	http.HandleFunc("POST /gossip", func(w http.ResponseWriter, r *http.Request) {
		if err := m.gossip(cmp.Or(r.FormValue("role"), "client")); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		}
	})
	for _, path := range []string{"/config", "/status/config"} {
		http.HandleFunc(path, func(w http.ResponseWriter, _ *http.Request) {
			yaml.NewEncoder(w).Encode(map[string]any{"memberlist": cfg})
		})
	}
	must(http.ListenAndServe(*listen, nil))
}

// gossip opens the gossip port, joins, and starts the work of the role.
func (m *member) gossip(role string) error {
	if !slices.Contains(gossipingRoles, role) {
		return fmt.Errorf("unknown role %q", role)
	}
	if m.isStarted.Swap(true) {
		return errors.New("this member already gossips")
	}
	kv, err := m.service.GetMemberlistKV()
	must(err)
	client, err := memberlist.NewClient(kv, ring.GetCodec())
	must(err)
	m.ingester.ID, m.ingester.Addr, m.ingester.Port = m.instance, cmp.Or(m.ingester.Addr, m.address), 9095
	m.ingester.RingConfig.KVStore.Store, m.ingester.RingConfig.KVStore.Prefix = "memberlist", ""
	m.ingester.RingConfig.KVStore.MemberlistKV = m.service.GetMemberlistKV
	// A lifecycler serves the ring's page also if it is never started.
	lifecycler, err := ring.NewLifecycler(m.ingester, nil, "ingester", ringKey, false, m.logger, prometheus.NewRegistry())
	must(err)
	http.Handle("/ingester/ring", lifecycler)
	if dir := os.Getenv("DATA_DIR"); dir != "" {
		m.serveTraffic(role, dir, lifecycler)
	}
	switch {
	case role == "partition-owner":
		m.servePartitions()
		go m.runUntilTerminated(m.partitionLifecyclers()...)
	case role == "client":
		m.servePartitions()
		if m.hasFlags {
			go m.runUntilTerminated()
		}
	case m.hasFlags:
		go m.runUntilTerminated(lifecycler)
	default:
		go beat(client, m.instance, m.address, m.logger)
	}
	m.client.Store(client)
	return nil
}

func (m *member) serveReady(w http.ResponseWriter, r *http.Request) {
	if m.checkReady != nil {
		if err := m.checkReady(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
	fmt.Fprintln(w, "ready")
}

func (m *member) serveSummary(w http.ResponseWriter, _ *http.Request) {
	summary := map[string]any{"name": m.name, "alive": []string{}, "heartbeats": map[string]int64{}}
	if client := m.client.Load(); client != nil {
		summary["alive"], summary["heartbeats"] = alive(m.service), heartbeats(client)
	}
	json.NewEncoder(w).Encode(summary)
}

// runUntilTerminated runs the lifecyclers until SIGTERM, and exits once they and the member have left.
func (m *member) runUntilTerminated(lifecyclers ...services.Service) {
	terminated, _ := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	for _, lifecycler := range lifecyclers {
		must(services.StartAndAwaitRunning(context.Background(), lifecycler))
	}
	<-terminated.Done()
	for _, lifecycler := range lifecyclers {
		must(services.StopAndAwaitTerminated(context.Background(), lifecycler))
	}
	must(services.StopAndAwaitTerminated(context.Background(), m.service))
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
