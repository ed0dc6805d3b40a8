package server

import (
	"errors"
	"net"
	"reflect"

	"github.com/go-mysql-org/go-mysql/client"
	gomysql "github.com/go-mysql-org/go-mysql/mysql"
)

var errClearText = errors.New(gomysql.AUTH_CLEAR_PASSWORD + " was refused")

// loginGuard is a connection that sends nothing more once the server has asked for the password in
// clear text. go-mysql obeys that request from any server, and has no option against it.
type loginGuard struct {
	net.Conn

	allowsClearText bool
	login           *client.Conn // nil once the login has ended
	refusal         error
}

func (g *loginGuard) Write(p []byte) (int, error) {
	if g.login != nil && !g.allowsClearText && authPluginOf(g.login) == gomysql.AUTH_CLEAR_PASSWORD {
		g.refusal = errClearText
		return 0, g.refusal
	}
	return g.Conn.Write(p)
}

// finish ends the guarding. It returns the refusal, of which go-mysql keeps only the text.
func (g *loginGuard) finish() error {
	g.login = nil
	return g.refusal
}

// authPluginOf returns the plugin whose response go-mysql sends next. The server's request may be
// encrypted at this layer, and the library does not export the name.
func authPluginOf(c *client.Conn) string {
	return reflect.ValueOf(c).Elem().FieldByName("authPluginName").String()
}
