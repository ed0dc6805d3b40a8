package rdkafka

import (
	"crypto/sha256"
	"fmt"
	"os"
	"strings"

	"github.com/kafkasync/kafkasync"
)

// CredentialFiles holds the hashes of the files that a client's properties name, such as
// certificates. librdkafka reads these files only when a client is created, so after an
// authentication failure, a new client helps only if the files have changed.
type CredentialFiles map[string][sha256.Size]byte // by path; zero if unreadable

// HashCredentialFiles hashes the files. Call it before creating the client, so that no later change
// is missed.
func HashCredentialFiles(properties map[string]string) CredentialFiles {
	files := CredentialFiles{}
	for name, path := range properties {
		if !strings.HasSuffix(name, ".location") && !strings.HasSuffix(name, ".file") && !strings.HasSuffix(name, ".keytab") {
			continue
		}

		files[path] = [sha256.Size]byte{}
		// Ignore read errors. If the path is a directory, librdkafka reads it on demand. Otherwise
		// librdkafka reports the error itself.
		if text, err := os.ReadFile(path); err == nil {
			files[path] = sha256.Sum256(text)
		}
	}
	return files
}

// Changed reports whether the files' contents have changed. It returns false while a file is
// missing, because the replacement is still in progress.
func (f CredentialFiles) Changed() bool {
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

// CheckUnchanged returns an error that asks for a new client if the files have changed, and
// nil otherwise. cause is the error that the current client is failing with.
func (f CredentialFiles) CheckUnchanged(cause error) error {
	if !f.Changed() {
		return nil
	}
	return fmt.Errorf("the Kafka client must restart, because its certificate or key files have changed: %w", cause)
}

// InvalidConfigError returns the Fault for properties that librdkafka rejected. If the properties
// refer to files, the Fault is retryable (class Wait), because the files may be halfway through a
// renewal, when the certificate does not match its key.
func (f CredentialFiles) InvalidConfigError(what string, err error) error {
	fault := &kafkasync.Fault{
		Class: kafkasync.Stop,
		What:  what,
		Fix:   "correct the Kafka client properties in the config file",
		Err:   err,
	}
	if len(f) > 0 {
		fault.Class = kafkasync.Wait
		fault.Fix += ", or the certificate and key files that they refer to"
	}
	return fault
}
