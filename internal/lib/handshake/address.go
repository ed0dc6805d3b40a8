package handshake

import "net"

// HostOf returns a caller's address without its port, which differs for each connection.
func HostOf(address string) string {
	if host, _, err := net.SplitHostPort(address); err == nil {
		return host
	}
	return address
}

// IsLoopback reports whether only this machine can reach an address. Any name other than localhost
// may lead elsewhere.
func IsLoopback(address string) bool {
	host := HostOf(address)
	return host == "localhost" || net.ParseIP(host).IsLoopback()
}
