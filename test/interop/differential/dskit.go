//go:build dskit

package main

import (
	"net"
	_ "unsafe" // for go:linkname

	"github.com/go-kit/log"
	dskit "github.com/grafana/dskit/kv/memberlist"
	"github.com/hashicorp/memberlist"
)

var transport = must(dskit.NewTCPTransport(dskit.TCPTransportConfig{BindAddrs: []string{"127.0.0.1"}}, log.NewNopLogger(), nil))

// handleConnection is what dskit's listener calls with each connection. It is called directly, because a real connection for each frame
// would fill the machine's ports with sockets in TIME_WAIT.
//
//go:linkname handleConnection github.com/grafana/dskit/kv/memberlist.(*TCPTransport).handleConnection
func handleConnection(t *dskit.TCPTransport, conn net.Conn)

// accept returns what dskit's transport makes of a connection: a packet, a stream, or neither.
func accept(conn net.Conn) (p *memberlist.Packet, stream net.Conn) {
	done := make(chan struct{})
	go func() {
		handleConnection(transport, conn)
		close(done)
	}()
	select {
	case p = <-transport.PacketCh():
	case stream = <-transport.StreamCh():
	case <-done:
	}
	<-done
	return p, stream
}
