package main

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log"
	"reflect"
	"slices"
	"time"

	"github.com/hashicorp/memberlist"
)

// settings describe a member. JSON has the byte strings in base64.
type settings struct {
	Label      string
	SkipsCheck bool
	Key        []byte
	// Peers is a packet that the member accepts, with the alive messages of the nodes that it knows before each frame.
	Peers []byte
	// Barrier is a packet that the member accepts, with the user message barrierText.
	Barrier []byte
}

const barrierText = "the barrier of the oracle"

// never is the interval of timers that must not fire.
const never = 24 * time.Hour

// effect is what one frame did. Byte strings are in hex.
type effect struct {
	// Label is the label that memberlist reads on the frame. It is absent if the transport or the label header is malformed.
	Label *string `json:"label,omitempty"`
	// Nodes are the rows of the member table that are new or changed, sorted: "name address port meta incarnation state versions".
	Nodes []string `json:"nodes,omitempty"`
	// Delivered is what the app's delegate got: user messages and remote states.
	Delivered []string `json:"delivered,omitempty"`
	Packets   []packet `json:"packets,omitempty"`
	// Written is what the member wrote on the connection.
	Written string `json:"written,omitempty"`
	// ReadToEnd says that the member wanted more bytes than the connection had.
	ReadToEnd bool `json:"readToEnd,omitempty"`
}

type packet struct {
	To  string `json:"to"`
	Hex string `json:"hex"`
}

// member is a running memberlist, and its delegate. Between frames, memberlist's packet handler waits in NotifyMsg with the barrier.
type member struct {
	settings settings
	list     *memberlist.Memberlist
	network  *network
	known    []string
	did      effect
	parked   chan struct{}
	released chan struct{}
}

func newMember(s settings) *member {
	m := &member{settings: s, parked: make(chan struct{}), released: make(chan struct{})}
	m.network = newNetwork(func(sent packet) { m.did.Packets = append(m.did.Packets, sent) })
	conf := memberlist.DefaultLANConfig()
	conf.Name = "own-0"
	conf.Label, conf.SkipInboundLabelCheck, conf.SecretKey = s.Label, s.SkipsCheck, s.Key
	conf.Transport, conf.Delegate, conf.Merge = m.network, m, m
	conf.Logger = log.New(io.Discard, "", 0)
	conf.ProbeInterval, conf.ProbeTimeout, conf.GossipInterval, conf.PushPullInterval = 0, never, 0, 0
	m.list = must(memberlist.Create(conf))
	// Without an interval the member does not probe. From now on the interval only sets how long a suspicion lasts.
	conf.ProbeInterval = never
	m.network.deliver(fromPeer(s.Barrier))
	<-m.parked
	m.takePacket(fromPeer(s.Peers))
	m.known = m.table()
	return m
}

func (m *member) stop() {
	check(m.list.Shutdown())
	close(m.released)
}

// take gives the member a datagram, a connection that a peer dialled, or the answer to the member's own join.
func (m *member) take(kind string, frame []byte) effect {
	m.did = effect{}
	conn := newConnection(frame)
	switch kind {
	case "datagram":
		m.takePacket(fromPeer(frame))
	case "connection":
		m.takeConnection(conn)
	case "answer":
		m.network.dialled = conn
		_, _ = m.list.Join([]string{peerAddress.String()})
	default:
		check(errors.New("no such kind of frame: " + kind))
	}
	m.did.Written, m.did.ReadToEnd = hex.EncodeToString(conn.written.Bytes()), conn.readToEnd
	for _, row := range m.table() {
		if !slices.Contains(m.known, row) {
			m.did.Nodes = append(m.did.Nodes, row)
		}
	}
	return m.did
}

// takePacket returns when the member has handled every message of the packet. memberlist queues messages, and its handler takes the newest
// first. The handler waits while the packet is queued, so the order is always the same, and a barrier that was queued before comes last.
func (m *member) takePacket(p *memberlist.Packet) {
	if _, label, err := memberlist.RemoveLabelHeaderFromPacket(p.Buf); err == nil {
		m.noteLabel(label)
	}
	m.network.deliver(fromPeer(m.settings.Barrier))
	m.network.deliver(p)
	// The listener takes this malformed label header, which it drops, only when it is done with the packet.
	m.network.deliver(fromPeer([]byte{244}))
	m.released <- struct{}{}
	<-m.parked
}

// takeConnection returns when the member has closed the connection, or has handled the packet that it carried.
func (m *member) takeConnection(conn *connection) {
	p, stream := accept(conn)
	if p != nil {
		m.takePacket(p)
	} else if stream != nil {
		if _, label, err := memberlist.RemoveLabelHeaderFromStream(newConnection(conn.unread)); err == nil {
			m.noteLabel(label)
		}
		m.network.streams <- stream
		<-conn.closed
	}
}

func (m *member) noteLabel(label string) {
	text := hex.EncodeToString([]byte(label))
	m.did.Label = &text
}

// table reads memberlist's private member table, because Members() shows neither incarnations, suspects nor the dead.
func (m *member) table() []string {
	nodes := reflect.ValueOf(m.list).Elem().FieldByName("nodes")
	rows := make([]string, nodes.Len())
	for i := range rows {
		state := nodes.Index(i).Elem()
		node := (*memberlist.Node)(state.FieldByName("Node").Addr().UnsafePointer())
		versions := []byte{node.PMin, node.PMax, node.PCur, node.DMin, node.DMax, node.DCur}
		rows[i] = fmt.Sprintf("%x %x %d %x %d %d %x", node.Name, []byte(node.Addr), node.Port, node.Meta,
			state.FieldByName("Incarnation").Uint(), state.FieldByName("State").Int(), versions)
	}
	slices.Sort(rows)
	return rows
}

func (m *member) NotifyMsg(message []byte) {
	if bytes.Equal(message, []byte(barrierText)) {
		m.parked <- struct{}{}
		<-m.released
		return
	}
	m.did.Delivered = append(m.did.Delivered, fmt.Sprintf("message %x", message))
}

func (m *member) MergeRemoteState(state []byte, join bool) {
	m.did.Delivered = append(m.did.Delivered, fmt.Sprintf("state %x %t", state, join))
}

func (m *member) NodeMeta(int) []byte                  { return nil }
func (m *member) GetBroadcasts(int, int) [][]byte      { return nil }
func (m *member) LocalState(bool) []byte               { return []byte("local state") }
func (m *member) NotifyMerge([]*memberlist.Node) error { return nil }
