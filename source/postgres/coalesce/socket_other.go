//go:build !linux

package coalesce

import "net"

func socketOf(net.Conn) socket { return nil }
