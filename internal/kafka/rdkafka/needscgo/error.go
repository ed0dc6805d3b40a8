//go:build !cgo

package needscgo

var _ int = "kafkasync needs cgo: install a C compiler, and build with CGO_ENABLED=1 (on Alpine, also with -tags musl)"
