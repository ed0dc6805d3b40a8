package textfile_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/textfile"
)

func TestDecode_FollowsByteOrderMark(t *testing.T) {
	for name, tt := range map[string]struct{ content, want string }{
		"nothing":               {"", ""},
		"shorter than a mark":   {"a", "a"},
		"UTF-8":                 {"é\r\n", "é\r\n"},
		"UTF-8 with a mark":     {"\ufeffé", "é"},
		"only a mark":           {"\xff\xfe", ""},
		"a mark inside":         {"a\ufeff", "a\ufeff"},
		"little-endian UTF-16":  {"\xff\xfe\xe9\x00\x3c\xd8\x75\xdf", "é🍵"},
		"big-endian UTF-16":     {"\xfe\xff\x00\xe9\xd8\x3c\xdf\x75", "é🍵"},
		"truncated UTF-16":      {"\xff\xfea\x00b", "a\ufffd"},
		"UTF-16 that grows":     {"\xfe\xff" + strings.Repeat("\x65\xe5", 5000), strings.Repeat("日", 5000)},
		"Latin-1":               {"caf\xe9", "caf\xe9"},
		"Latin-1 behind a mark": {"\ufeffcaf\xe9", "caf\xe9"},
	} {
		if got := string(textfile.Decode([]byte(tt.content))); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func TestReadKeyPair_AcceptsByteOrderMarks(t *testing.T) {
	public, private, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	cert, certErr := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, public, private)
	key, keyErr := x509.MarshalPKCS8PrivateKey(private)
	if err := errors.Join(certErr, keyErr); err != nil {
		t.Fatal(err)
	}

	certFile := writeMarkedPEM(t, "CERTIFICATE", cert)
	keyFile := writeMarkedPEM(t, "PRIVATE KEY", key)

	if _, err := textfile.ReadKeyPair(certFile, keyFile); err != nil {
		t.Errorf("got %v, want a key pair", err)
	}
	if _, err := textfile.ReadKeyPair(certFile, keyFile+".old"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v without the key's file, want %v", err, fs.ErrNotExist)
	}
}

func writeMarkedPEM(t *testing.T, kind string, der []byte) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "file.pem")
	text := "\ufeff" + string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
