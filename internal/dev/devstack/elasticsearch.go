package devstack

import "context"

// elasticsearchReleases maps each short version, such as "9.1", to its full version.
func elasticsearchReleases() map[string]string {
	return map[string]string{"7.17": "7.17.28", "8.15": "8.15.0", "9.1": "9.1.0", "9.2": "9.2.0"}
}

// ElasticsearchComponent returns the component of a version of Elasticsearch: "7.17", "8.15",
// "9.1" or "9.2".
func ElasticsearchComponent(version string) Component { return Component("elasticsearch-" + version) }

// elasticsearchEngine has the whole server, but few modules.
func elasticsearchEngine(version string) searchEngine {
	return searchEngine{
		name:     "Elasticsearch",
		prefix:   "ES",
		release:  elasticsearchReleases()[version],
		settings: "xpack.security.enabled: false\n",
	}
}

// StartElasticsearch is like StartOpenSearch, with a version that ElasticsearchComponent names.
func StartElasticsearch(ctx context.Context, version string) (*OpenSearch, error) {
	return elasticsearchEngine(version).start(ctx, quickStartSearchJVMOptions)
}
