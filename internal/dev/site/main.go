// Program site builds the manual as a searchable site, with Zensical: `make docs`.
//
// The pages are written for GitHub, and the site keeps their paths and anchors. It holds README.md
// and every page that links lead to from there. A link to any other file, such as source code, goes
// to GitHub. The navigation follows from docs/README.md. A broken link or anchor fails the build.
package main

import (
	"context"
	_ "embed"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/kafkasync/kafkasync/internal/dev/devstack"
)

// siteDir is where the site ends up, relative to the repository's root.
const siteDir = ".cache/docs"

var (
	//go:embed mkdocs.yml
	settings string
	//go:embed requirements.txt
	requirements []byte
	//go:embed package.json
	nodeManifest []byte
	//go:embed package-lock.json
	nodeLock []byte
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	if err := build(ctx, os.DirFS("."), siteDir, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "site:", err)
		os.Exit(1)
	}
	fmt.Fprintln(os.Stderr, "To read the site, run: python3 -m http.server --bind 127.0.0.1 --directory", siteDir)
}

// build replaces the directory out with the site of a repository.
func build(ctx context.Context, repo fs.FS, out string, log io.Writer) error {
	files, err := collect(repo)
	if err != nil {
		return err
	}
	nav, err := navigation(files)
	if err != nil {
		return err
	}
	if files["mermaid.js"], err = installMermaid(ctx, log); err != nil {
		return err
	}

	project, err := os.MkdirTemp("", "kafkasync-site")
	if err != nil {
		return fmt.Errorf("creating the generator's directory: %w", err)
	}
	defer func() { _ = os.RemoveAll(project) }() // a leftover does no harm

	if err := writeProject(project, settings+nav, files); err != nil {
		return fmt.Errorf("writing the generator's input: %w", err)
	}
	if err := generate(ctx, project, log); err != nil {
		return err
	}

	if err := os.RemoveAll(out); err != nil {
		return fmt.Errorf("removing the previous site: %w", err)
	}
	if err := os.CopyFS(out, os.DirFS(filepath.Join(project, "site"))); err != nil {
		return fmt.Errorf("copying the site: %w", err)
	}
	return nil
}

// installMermaid returns the script that draws the diagrams in the reader's browser.
func installMermaid(ctx context.Context, log io.Writer) ([]byte, error) {
	dir, err := devstack.InstallNodePackages(ctx, log, "mermaid", nodeManifest, nodeLock)
	if err != nil {
		return nil, err
	}
	return os.ReadFile(filepath.Join(dir, "node_modules/@mermaid-js/tiny/dist/mermaid.tiny.js"))
}

// writeProject lays out a directory as mkdocs.yml describes it.
func writeProject(dir, config string, files map[string][]byte) error {
	for name, content := range files {
		file := filepath.Join(dir, "pages", name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return err
		}
		if err := os.WriteFile(file, content, 0o644); err != nil {
			return err
		}
	}
	return os.WriteFile(filepath.Join(dir, "mkdocs.yml"), []byte(config), 0o644)
}

// generate runs Zensical, which reports each broken anchor with its page and line.
func generate(ctx context.Context, project string, log io.Writer) error {
	python, err := devstack.InstallPythonPackages(ctx, log, "zensical", requirements)
	if err != nil {
		return err
	}

	cmd := exec.CommandContext(ctx, python, "-m", "zensical", "build", "--strict")
	cmd.Dir = project
	cmd.Stdout = log
	cmd.Stderr = log
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("running Zensical: %w", err)
	}
	return nil
}
