// Package textfile reads the text files of users. Windows editors begin such a file with a byte
// order mark, and PowerShell writes UTF-16.
package textfile

import (
	"crypto/tls"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// Decode returns the content of a file as UTF-8, without a byte order mark. Content without a mark
// is returned unchanged, even if it is not valid UTF-8.
func Decode(content []byte) []byte {
	// The decoders replace invalid input, and never fail.
	text, _, _ := transform.Bytes(unicode.BOMOverride(transform.Nop), content)
	return text
}

// Read is os.ReadFile with Decode.
func Read(path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	return Decode(content), err
}

// ReadKeyPair is tls.LoadX509KeyPair with Decode.
func ReadKeyPair(certFile, keyFile string) (tls.Certificate, error) {
	cert, err := Read(certFile)
	if err != nil {
		return tls.Certificate{}, err
	}

	key, err := Read(keyFile)
	if err != nil {
		return tls.Certificate{}, err
	}
	return tls.X509KeyPair(cert, key)
}
