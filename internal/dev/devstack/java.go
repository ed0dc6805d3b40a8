package devstack

import (
	"context"
	"errors"
	"fmt"
	"io"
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

func jarsInstalled(libs string) bool { return exists(libs) && isOnPath("java") }

// installJars uses Maven to download the jars of a pom.xml and their dependencies.
func installJars(ctx context.Context, log io.Writer, what, libs string, pom []byte) error {
	if err := installMaven(ctx, log); err != nil {
		return err
	}
	if exists(libs) {
		return nil // only Java was missing
	}

	logInstalling(log, "%s into %s", what, libs)
	return createDirAtomically(libs, func(work, staged string) error {
		if err := os.WriteFile(filepath.Join(work, "pom.xml"), pom, 0o644); err != nil {
			return fmt.Errorf("writing the list of jars: %w", err)
		}
		return runMaven(ctx, work, "dependency:copy-dependencies", "-DoutputDirectory="+staged)
	})
}

// runMaven runs Maven without the optimizing compiler, on which so short a run wastes CPU time.
func runMaven(ctx context.Context, dir string, args ...string) error {
	options := "MAVEN_OPTS=-XX:TieredStopAtLevel=1 " + os.Getenv("MAVEN_OPTS")
	return runProgram(ctx, dir, append([]string{"env", options, "mvn", "-q", "-B"}, args...)...)
}

// installMaven installs Java and Maven, if they are missing.
func installMaven(ctx context.Context, log io.Writer) error {
	for program, pkg := range map[string]string{"java": "default-jre-headless", "mvn": "maven"} {
		if isOnPath(program) {
			continue
		}
		if err := aptInstall(ctx, log, pkg); err != nil {
			return err
		}
	}
	return nil
}
