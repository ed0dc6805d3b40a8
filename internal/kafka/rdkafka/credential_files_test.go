package rdkafka_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/kafkasync/kafkasync/internal/kafka/rdkafka"
)

func TestCredentialFiles_CountAsChangedOnlyIfTheirContentsDiffer(t *testing.T) {
	folder := t.TempDir()
	cert, key := filepath.Join(folder, "cert.pem"), filepath.Join(folder, "key.pem")
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	write(cert, "old")
	write(key, "old")
	files := rdkafka.HashCredentialFiles(map[string]string{
		"ssl.certificate.location": cert,
		"ssl.key.location":         key,
		"ssl.ca.location":          folder,
		"client.id":                cert + "2",
	})

	steps := []struct {
		name string
		do   func()
		want bool
	}{
		{"nothing happened", func() {}, false},
		{"written again", func() { write(cert, "old") }, false},
		{"another file", func() { write(cert+"2", "new") }, false},
		{"renewed", func() { write(cert, "new") }, true},
		{"the key is being replaced", func() { _ = os.Remove(key) }, false},
		{"the key is there", func() { write(key, "new") }, true},
	}

	for _, s := range steps {
		s.do()
		if files.Changed() != s.want {
			t.Errorf("%s: got changed %t, want %t", s.name, !s.want, s.want)
		}
	}
}
