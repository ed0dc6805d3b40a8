package server

import (
	"strings"
	"testing"

	"github.com/go-mysql-org/go-mysql/mysql"
)

func TestAuthFault_SaysThatPasswordEndsWithLineBreak(t *testing.T) {
	for password, want := range map[string]bool{"hunter2\n": true, "hunter2": false} {
		d := Dialer{address: &address{user: "cdc", currentPassword: func() string { return password }}}

		got := d.authFault(&mysql.MyError{Code: mysql.ER_ACCESS_DENIED_ERROR}).Error()

		if strings.Contains(got, "ends with a line break") != want || strings.Contains(got, "hunter2") {
			t.Errorf("%q: got %q, want no password, and the line break mentioned: %t", password, got, want)
		}
	}
}
