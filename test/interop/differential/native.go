//go:build !dskit

package main

import (
	"net"

	"github.com/hashicorp/memberlist"
)

// accept returns what the transport makes of a connection. For memberlist's own transport, every connection is a stream.
func accept(conn net.Conn) (*memberlist.Packet, net.Conn) { return nil, conn }
