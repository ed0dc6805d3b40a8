package devstack

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
)

// searchJava is the directory of a Java version that runs all tested search engines. OpenSearch 3
// and Elasticsearch 9 need at least Java 21, and Elasticsearch 8.15 needs the security manager,
// which Java 24 has disabled.
const searchJava = "openjdk-21-trixie"

// installSearchJava unpacks Debian 13's Java, which Debian 12 lacks, and makes dir its JAVA_HOME.
func installSearchJava(ctx context.Context, log io.Writer, dir string) error {
	logInstalling(log, "Java 21 (Debian, 70 MB) into %s", dir)
	return createDirAtomically(dir, func(work, staged string) error {
		tree := unpackedPackageDir{staged}
		if err := (debianPackages{release: "trixie", withDeps: []string{"openjdk-21-jre-headless"}}).unpack(ctx, work, staged); err != nil {
			return err
		}
		java, err := tree.firstGlobMatch("usr/lib/jvm/java-21-*/bin/java")
		if err != nil {
			return err
		}
		// Elasticsearch's launcher starts java.home/bin/java itself, so the script must be there.
		bin, err := filepath.Rel(staged, filepath.Dir(java))
		err = errors.Join(err, tree.wrapPrograms(bin, dir), tree.redirectLinks(dir), os.Symlink(bin, tree.filePath("bin")))
		if err != nil {
			return fmt.Errorf("relocating Java: %w", err)
		}
		return makeWorldReadable(ctx, staged)
	})
}

// redirectLinks makes absolute symlinks, such as those into /etc, lead to the unpacked files. dir is
// where the tree will be moved.
func (t unpackedPackageDir) redirectLinks(dir string) error {
	return filepath.WalkDir(t.root, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.Type() != fs.ModeSymlink {
			return err
		}
		target, err := os.Readlink(path)
		if err != nil || !filepath.IsAbs(target) || !exists(t.filePath(target)) {
			return err
		}
		return errors.Join(os.Remove(path), os.Symlink(filepath.Join(dir, target), path))
	})
}
