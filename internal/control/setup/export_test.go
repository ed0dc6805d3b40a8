package setup

import (
	"cmp"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/datapath/route"
)

// The functions that the tests use.
var (
	CheckDataDir   = checkDataDir
	CheckHTTP      = checkHTTPListenAddress
	CheckSlotOwner = correctSlotFinding
	StatusOfOthers = fetchStatusFromPeers
	CheckpointOf   = checkpointFetcher
	GapFindings    = gapFindings
	Scalar         = yamlScalar
	PipelineName   = pipelineName
	NextCommands   = formatNextCommands
)

// StateFile exists in every directory that a node has used.
const StateFile = stateFile

// WriteInitialFile writes the file that init would write for a server without tables.
func WriteInitialFile(file string) error {
	d := configDraft{
		DataDir: "./data", Listen: "127.0.0.1:7480", Brokers: []string{"127.0.0.1:9092"}, Pipeline: "shop",
		Kind: "postgres", URL: "postgres://cdc@db/shop", Rules: []draftRule{{Match: "public.*"}},
	}
	d.setAdminToken()
	text, err := d.renderYAML()
	if err != nil {
		return err
	}
	return writeNewFile(file, text, d.fileMode())
}

// InitialURL returns the URL that init writes for an application's URL, and the password or
// password reference that it contained.
func InitialURL(address string) (written, password string, err error) {
	var d configDraft
	err = d.setDatabase(address)
	return d.URL, cmp.Or(d.literalPassword, d.Password), err
}

// SharedTopics returns what check finds about topics of several pipelines, given the tables of
// their databases. A table without a rule counts as a store's table.
func SharedTopics(cfg *config.Config, tables map[string][]string) ([]kafkasync.Finding, error) {
	all := topicCollector{at: map[string]int{}}
	for _, p := range cfg.Pipelines {
		router, err := route.NewWithCatchAllRule(cfg.Name, p.Name, p.Rules, p.Encoding)
		if err != nil {
			return nil, err
		}
		found, err := router.Topics(tables[p.Name])
		if err != nil {
			return nil, err
		}
		all.add(p.Name, found, nil)
	}
	return all.sharedTopicWarnings(cfg), nil
}
