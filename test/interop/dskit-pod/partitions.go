package main

import (
	"context"
	"encoding/json"
	"flag"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/grafana/dskit/kv"
	"github.com/grafana/dskit/kv/codec"
	"github.com/grafana/dskit/ring"
	"github.com/grafana/dskit/services"
	"github.com/prometheus/client_golang/prometheus"
)

// dskit's partition ring, under the keys and with the defaults of Tempo 3. Clients and partition owners serve:
//
//	/partition-ring, /live-store/ring   dskit's pages, with their forms
//	/query                              the owners that a query would read, as Tempo's querier selects them: from every partition
//	/query?lookback=DURATION            the same from the active partitions, and those that became inactive within that time
//
// /query answers 500 with dskit's error if a partition has no healthy owner.

const (
	partitionRingKey = "livestore-partitions"
	liveStoreRingKey = "live-store"
	// An instance is forgotten after this many heartbeat timeouts.
	autoForgetPeriods = 2
)

type partitionConfig struct {
	pendingFor       time.Duration
	deleteAfter      time.Duration
	heartbeatPeriod  time.Duration
	heartbeatTimeout time.Duration
	removeOwner      bool
}

func (c *partitionConfig) registerFlags(flags *flag.FlagSet) {
	flags.DurationVar(&c.pendingFor, "partition.pending-for", 10*time.Second, "how long a new partition stays pending")
	flags.DurationVar(&c.deleteAfter, "partition.delete-inactive-after", 13*time.Hour, "when an inactive partition without owners is deleted")
	flags.DurationVar(&c.heartbeatPeriod, "partition.heartbeat-period", 5*time.Second, "heartbeat period of the owner's instance")
	flags.DurationVar(&c.heartbeatTimeout, "partition.heartbeat-timeout", time.Minute, "heartbeat timeout of the owners' instances")
	flags.BoolVar(&c.removeOwner, "partition.remove-owner-on-shutdown", true, "whether the owner removes itself at SIGTERM")
}

func (m *member) store(valueCodec codec.Codec) kv.Client {
	cfg := kv.Config{Store: "memberlist", Prefix: "collectors/"}
	cfg.MemberlistKV = m.service.GetMemberlistKV
	client, err := kv.NewClient(cfg, valueCodec, nil, m.logger)
	must(err)
	return client
}

// partitionLifecyclers returns the services that keep the partition with its owner, and the owner's instance in the hash ring.
func (m *member) partitionLifecyclers() []services.Service {
	number, err := strconv.Atoi(m.instance[len(strings.TrimRight(m.instance, "0123456789")):])
	must(err)
	owner := ring.NewPartitionInstanceLifecycler(ring.PartitionInstanceLifecyclerConfig{
		PartitionID:                          int32(number),
		InstanceID:                           m.instance,
		WaitOwnersCountOnPending:             1,
		WaitOwnersDurationOnPending:          m.partitions.pendingFor,
		DeleteInactivePartitionAfterDuration: m.partitions.deleteAfter,
		PollingInterval:                      m.partitions.heartbeatPeriod,
	}, partitionRingKey, partitionRingKey, m.store(ring.GetPartitionRingCodec()), m.logger, prometheus.NewRegistry())
	owner.SetRemoveOwnerOnShutdown(m.partitions.removeOwner)

	var delegate ring.BasicLifecyclerDelegate = ring.NewInstanceRegisterDelegate(ring.ACTIVE, 0)
	delegate = ring.NewLeaveOnStoppingDelegate(delegate, m.logger)
	delegate = ring.NewAutoForgetDelegate(autoForgetPeriods*m.partitions.heartbeatTimeout, delegate, m.logger)
	instance, err := ring.NewBasicLifecycler(ring.BasicLifecyclerConfig{
		ID:               m.instance,
		Addr:             net.JoinHostPort(m.address, "9095"),
		HeartbeatPeriod:  m.partitions.heartbeatPeriod,
		HeartbeatTimeout: m.partitions.heartbeatTimeout,
	}, liveStoreRingKey, liveStoreRingKey, m.store(ring.GetCodec()), delegate, m.logger, prometheus.NewRegistry())
	must(err)
	return []services.Service{owner, instance}
}

func (m *member) servePartitions() {
	store := m.store(ring.GetPartitionRingCodec())
	watcher := ring.NewPartitionRingWatcher(partitionRingKey, partitionRingKey, store, m.logger, prometheus.NewRegistry())
	cfg := ring.Config{HeartbeatTimeout: m.partitions.heartbeatTimeout, ReplicationFactor: 1}
	instances, err := ring.NewWithStoreClientAndStrategy(
		cfg, liveStoreRingKey, liveStoreRingKey, m.store(ring.GetCodec()), ring.NewDefaultReplicationStrategy(), prometheus.NewRegistry(), m.logger)
	must(err)
	must(watcher.StartAsync(context.Background()))
	must(instances.StartAsync(context.Background()))
	http.Handle("/partition-ring", ring.NewPartitionRingPageHandler(watcher, ring.NewPartitionRingEditor(partitionRingKey, store)))
	http.Handle("/live-store/ring", instances)
	http.HandleFunc("/query", func(w http.ResponseWriter, r *http.Request) {
		owners, err := queriedOwners(ring.NewPartitionInstanceRing(watcher, instances, cfg.HeartbeatTimeout), r.FormValue("lookback"))
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		json.NewEncoder(w).Encode(owners)
	})
}

func queriedOwners(partitions *ring.PartitionInstanceRing, lookback string) ([]string, error) {
	if lookback != "" {
		period, err := time.ParseDuration(lookback)
		if err != nil {
			return nil, err
		}
		if partitions, err = partitions.ShuffleShardWithLookback("tenant", 0, period, time.Now()); err != nil {
			return nil, err
		}
	}
	sets, err := partitions.GetReplicationSetsForOperation(ring.Read)
	var owners []string
	for _, set := range sets {
		owners = append(owners, set.GetIDs()...)
	}
	slices.Sort(owners)
	return owners, err
}
