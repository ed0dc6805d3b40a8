package devstack

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
)

// elasticsearchJava is a Java version that runs all tested Elasticsearch releases. Release 9 needs
// at least Java 21, and 8.15 needs the security manager, which Java 24 has disabled.
const elasticsearchJava = "21"

// elasticsearchReleases maps each short version, such as "9.1", to its full version.
func elasticsearchReleases() map[string]string {
	return map[string]string{"7.17": "7.17.28", "8.15": "8.15.0", "9.1": "9.1.0"}
}

// ElasticsearchComponent returns the component of a version of Elasticsearch: "7.17", "8.15" or
// "9.1".
func ElasticsearchComponent(version string) Component { return Component("elasticsearch-" + version) }

func elasticsearchEngine(version string) searchEngine {
	dirName := "elasticsearch-" + elasticsearchReleases()[version]
	return searchEngine{
		name: "Elasticsearch", prefix: "ES", dirName: dirName, home: filepath.Join(dirName, dirName), jvm: "openjdk-" + elasticsearchJava,
		settings: "xpack.security.enabled: false\n",
	}
}

// installElasticsearch installs the distribution that Elastic publishes for plugin tests. It has
// the whole server, but few modules and no Java.
func installElasticsearch(ctx context.Context, log io.Writer, version string) error {
	e, release := elasticsearchEngine(version), elasticsearchReleases()[version]
	cache, err := createSearchEngineInstallDir()
	if err != nil {
		return err
	}
	if err := installMaven(ctx, log); err != nil {
		return err
	}
	dir, java := filepath.Join(cache, e.dirName), filepath.Join(cache, e.jvm)
	if !exists(java) {
		logInstalling(log, "Java %s (conda-forge) into %s", elasticsearchJava, java)
		if err := installFromConda(ctx, java, "openjdk="+elasticsearchJava); err != nil {
			return err
		}
	}
	logInstalling(log, "Elasticsearch %s (Maven, up to 96 MB) into %s", release, dir)
	return createDirAtomically(dir, func(work, staged string) error {
		if err := runProgram(ctx, work, "mvn", "-q", "-B", "dependency:unpack", "-DoutputDirectory="+staged,
			fmt.Sprintf("-Dartifact=org.elasticsearch.distribution.integ-test-zip:elasticsearch:%s:zip", release)); err != nil {
			return err
		}
		return makeWorldReadable(ctx, staged)
	})
}

// StartElasticsearch is like StartOpenSearch, with a version that ElasticsearchComponent names.
func StartElasticsearch(ctx context.Context, version string) (*OpenSearch, error) {
	return elasticsearchEngine(version).start(ctx, quickStartSearchJVMOptions)
}
