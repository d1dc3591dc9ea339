package main

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

type linkState string

const (
	dropping linkState = "drop"
	paused   linkState = "pause"
	// Every disturbance ends with this state.
	healed linkState = "heal"
)

// A small receive buffer lets a paused reader close its TCP window with little traffic.
const receiveBufferBytes = 16 << 10

// A link is the network between the clients and the members. It drops packets with a socket filter. A proxy would acknowledge
// them, so the server's TCP timeouts would never expire.
type link struct {
	state   atomic.Value
	sockets sync.Map
}

func (l *link) set(state linkState) {
	l.state.Store(state)
	for socket := range l.sockets.Range {
		// Control fails only if the socket has been closed.
		_ = socket.(syscall.RawConn).Control(func(fd uintptr) {
			accept := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: ^uint32(0)}
			if state == dropping {
				accept.K = 0
			}
			must(0, unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 1, Filter: &accept}))
		})
	}
}

func (l *link) waitWhile(state linkState) {
	for l.state.Load() == state {
		time.Sleep(100 * time.Millisecond)
	}
}

// dial connects without TCP keepalives, which gRPC leaves at the kernel's two hours.
func (l *link) dial(ctx context.Context, address string) (*connection, error) {
	l.waitWhile(dropping)
	dialer := net.Dialer{KeepAlive: -1, Control: func(_, _ string, socket syscall.RawConn) error {
		return socket.Control(func(fd uintptr) {
			must(0, unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_RCVBUF, receiveBufferBytes))
		})
	}}
	conn, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	l.sockets.Store(must(conn.(*net.TCPConn).SyscallConn()), nil)
	return &connection{Conn: conn, link: l, onClose: func() {}}, nil
}

type connection struct {
	net.Conn
	link         *link
	delayPerByte time.Duration
	onClose      func()
}

func (c *connection) Read(buffer []byte) (int, error) {
	length, err := c.Conn.Read(buffer)
	c.link.waitWhile(paused)
	time.Sleep(time.Duration(length) * c.delayPerByte)
	return length, err
}

// Write holds outgoing data during an outage, because the filter sees only incoming packets.
func (c *connection) Write(data []byte) (int, error) {
	c.link.waitWhile(dropping)
	return c.Conn.Write(data)
}

func (c *connection) Close() error {
	c.onClose()
	return c.Conn.Close()
}
