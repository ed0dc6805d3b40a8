package rdkafka

import (
	"crypto/sha256"
	"fmt"
	"os"
	"strings"

	"github.com/kafkasync/kafkasync"
)

// Files remembers what the files held that a client's properties name, such as certificates. librdkafka reads them only when a client is
// made. So once they have changed, another client may succeed where this one is refused; without that, none does.
type Files map[string][sha256.Size]byte // by path; zero: it could not be read

// FilesOf reads the files. Call it before the client is made, so that no later change is missed.
func FilesOf(properties map[string]string) Files {
	files := Files{}
	for name, path := range properties {
		if !strings.HasSuffix(name, ".location") && !strings.HasSuffix(name, ".file") && !strings.HasSuffix(name, ".keytab") {
			continue
		}
		files[path] = [sha256.Size]byte{}
		if text, err := os.ReadFile(path); err == nil { // else it is a folder, in which librdkafka looks whenever it needs it; or librdkafka refuses it
			files[path] = sha256.Sum256(text)
		}
	}
	return files
}

// Changed reports whether the files hold something else now. While one is missing, somebody is replacing it, and they have not changed yet.
func (f Files) Changed() bool {
	changed := false
	for path, held := range f {
		text, err := os.ReadFile(path)
		switch {
		case err == nil:
			changed = changed || sha256.Sum256(text) != held
		case held != [sha256.Size]byte{}:
			return false
		}
	}
	return changed
}

// Renewed returns the error of a client that makes way for another one, because the files have changed since it was made; nil if they have not.
// why is the reason for which Kafka does not serve it.
func (f Files) Renewed(why error) error {
	if !f.Changed() {
		return nil
	}
	return fmt.Errorf("the Kafka client must restart, because its certificate or key files have changed: %w", why)
}

// Refused returns the Fault for properties that librdkafka has not accepted. If they name files, it is of class Wait: in the middle of a
// renewal, a certificate and its key do not fit each other.
func (f Files) Refused(what string, err error) error {
	fault := &kafkasync.Fault{Class: kafkasync.Stop, What: what, Fix: "correct the Kafka client properties in the config file", Err: err}
	if len(f) > 0 {
		fault.Class, fault.Fix = kafkasync.Wait, "correct the Kafka client properties in the config file, "+
			"or the certificate and key files that they refer to"
	}
	return fault
}
