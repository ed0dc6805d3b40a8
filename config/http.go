package config

import (
	"fmt"
	"net"
	"strconv"
	"strings"
)

func (m *yamlMapping) readHostPort(key string) (string, bool) {
	t, ok := m.readString(key)
	if !ok {
		return "", false
	}

	if _, ok := hostOfAddress(t.value); !ok {
		fix := "write host:port, such as 127.0.0.1:7480"
		if _, err := strconv.ParseUint(t.value, 10, 16); err == nil && t.plain && strings.HasSuffix(key, "listen") {
			fix = fmt.Sprintf("add a host: 127.0.0.1:%s for local connections only, 0.0.0.0:%[1]s for all interfaces", t.value)
		}
		m.r.reportProblem(t.at, fmt.Sprintf("%s cannot be %s", joinKeyPath(m.path, key), t.addressForErrorMessage()), fix)
		return "", false
	}
	return t.value, true
}

// hostOfAddress returns the host of host:port.
func hostOfAddress(s string) (host string, ok bool) {
	host, port, err := net.SplitHostPort(s)
	if err != nil || strings.ContainsAny(host, "/@ \t\r\n") {
		return "", false
	}

	_, err = strconv.ParseUint(port, 10, 16)
	return host, err == nil
}

func (m *yamlMapping) readHTTP(c *HTTP) {
	h, ok := m.readSection("http")
	if !ok {
		return
	}

	if address, ok := h.readHostPort("listen"); ok {
		c.Listen = address
	}
	c.Token = h.readText("token")
	c.ReadToken = h.readText("read_token")

	if tls, ok := h.readSection("tls"); ok {
		c.TLS = TLS{Cert: tls.readText("cert"), Key: tls.readText("key")}
	}
}
