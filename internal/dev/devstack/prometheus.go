package devstack

import (
	"context"
	"io"
	"path/filepath"
)

// prometheusPackageDir returns the directory into which Prometheus is unpacked. The package is from
// this machine's Debian release, so its programs need no other package.
func prometheusPackageDir() (unpackedPackageDir, error) {
	cache, err := cacheDir()
	return unpackedPackageDir{filepath.Join(cache, "prometheus-debian")}, err
}

// PrometheusProgramPath returns the path of a program of ComponentPrometheus: prometheus or
// promtool.
func PrometheusProgramPath(name string) (string, error) {
	tree, err := prometheusPackageDir()
	if err != nil {
		return "", err
	}
	return tree.firstGlobMatch("usr/bin/" + name)
}

func prometheusInstalled() bool {
	_, err := PrometheusProgramPath("promtool")
	return err == nil
}

func installPrometheus(ctx context.Context, log io.Writer) error {
	tree, err := prometheusPackageDir()
	if err != nil {
		return err
	}
	release, err := debianCodename()
	if err != nil {
		return err
	}

	logInstalling(log, "Prometheus (19 MB) into %s", tree.root)
	return createDirAtomically(tree.root, func(work, staged string) error {
		return debianPackages{release: release, withoutDeps: []string{"prometheus"}}.unpack(ctx, work, staged)
	})
}
