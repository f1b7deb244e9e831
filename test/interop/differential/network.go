package main

import (
	"bytes"
	"encoding/hex"
	"io"
	"net"
	"runtime"
	"time"

	"github.com/hashicorp/memberlist"
)

var peerAddress = &net.UDPAddr{IP: net.IPv4(10, 0, 0, 9), Port: 7946}

// network is a member's transport in memory. Nothing leaves the process, whichever addresses a frame names.
type network struct {
	packets chan *memberlist.Packet
	streams chan net.Conn
	// dialled is what the member gets when it dials.
	dialled net.Conn
	onSent  func(packet)
}

func newNetwork(onSent func(packet)) *network {
	return &network{packets: make(chan *memberlist.Packet), streams: make(chan net.Conn), onSent: onSent}
}

func fromPeer(frame []byte) *memberlist.Packet {
	return &memberlist.Packet{Buf: bytes.Clone(frame), From: peerAddress, Timestamp: time.Now()}
}

// deliver returns when the member's listener has taken the packet, which it does when it is done with the one before.
func (n *network) deliver(p *memberlist.Packet) { n.packets <- p }

func (n *network) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return net.IP{10, 0, 0, 100}, 7946, nil
}

func (n *network) WriteTo(frame []byte, to string) (time.Time, error) {
	n.onSent(packet{hex.EncodeToString([]byte(to)), hex.EncodeToString(frame)})
	return time.Now(), nil
}

func (n *network) DialTimeout(string, time.Duration) (net.Conn, error) { return n.dialled, nil }
func (n *network) PacketCh() <-chan *memberlist.Packet                 { return n.packets }
func (n *network) StreamCh() <-chan net.Conn                           { return n.streams }
func (n *network) Shutdown() error                                     { return nil }

// connection is a net.Conn whose other side has sent its bytes and a FIN.
type connection struct {
	unread    []byte
	readToEnd bool
	written   bytes.Buffer
	closed    chan struct{}
}

func newConnection(frame []byte) *connection {
	return &connection{unread: frame, closed: make(chan struct{}, 1)}
}

func (c *connection) Read(into []byte) (int, error) {
	if len(c.unread) == 0 && len(into) > 0 {
		c.readToEnd = true
		return 0, io.EOF
	}
	n := copy(into, c.unread)
	c.unread = c.unread[n:]
	return n, nil
}

// Close does nothing during a panic, which runs memberlist's deferred Close too: the frame that crashes a member must get no answer.
func (c *connection) Close() error {
	if !isPanicking() {
		select {
		case c.closed <- struct{}{}:
		default:
		}
	}
	return nil
}

func isPanicking() bool {
	var callers [16]uintptr
	for _, caller := range callers[:runtime.Callers(0, callers[:])] {
		if runtime.FuncForPC(caller).Name() == "runtime.gopanic" {
			return true
		}
	}
	return false
}

func (c *connection) Write(frame []byte) (int, error)  { return c.written.Write(frame) }
func (c *connection) LocalAddr() net.Addr              { return peerAddress }
func (c *connection) RemoteAddr() net.Addr             { return peerAddress }
func (c *connection) SetDeadline(time.Time) error      { return nil }
func (c *connection) SetReadDeadline(time.Time) error  { return nil }
func (c *connection) SetWriteDeadline(time.Time) error { return nil }
