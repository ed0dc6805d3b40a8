package renewed

import (
	"cmp"
	"errors"
	"os"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/textfile"
)

// fileMark begins a setting that names a file. No password or token can contain a NUL.
const fileMark = "\x00file:"

// SecretFile returns the setting for a secret that is kept in a file.
func SecretFile(path string) string { return fileMark + path }

// Secret returns a function that returns the current value of a secret. setting is the secret
// itself, or the result of SecretFile, whose file is read at each call.
func Secret(setting string) func() string {
	path, isFile := strings.CutPrefix(setting, fileMark)
	if !isFile {
		return func() string { return setting }
	}

	first, _ := ReadSecret(path)
	return New(first, func() (string, error) {
		secret, err := ReadSecret(path)
		if err == nil && secret == "" { // as for a moment, if the file is rewritten in place
			err = errors.New("it is empty")
		}
		return secret, err
	}, func(error) {}).Reload // a refused login reports a missing or outdated secret
}

// ReadSecret reads a small regular file, and trims the trailing newline. It rejects other kinds of
// files, because reading a pipe, for example, could block forever. Its errors omit the path.
func ReadSecret(path string) (string, error) {
	switch info, err := os.Stat(path); {
	case err != nil:
		return "", cmp.Or(errors.Unwrap(err), err)
	case !info.Mode().IsRegular():
		return "", errors.New("it is not a regular file")
	case info.Size() > 64<<10:
		return "", errors.New("it is larger than 64 KiB")
	}

	data, err := textfile.Read(path)
	return strings.TrimSuffix(strings.TrimSuffix(string(data), "\n"), "\r"), cmp.Or(errors.Unwrap(err), err)
}
