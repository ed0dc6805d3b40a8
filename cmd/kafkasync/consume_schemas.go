package main

import (
	"sync"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/schema"
)

// withSchemaDecoding wraps show so that values with a schema ID are first decoded to JSON. The
// registry settings are loaded only when the first such value arrives, so plain topics need no
// registry credentials. If hasFile is false or no registry is configured, values are shown
// unchanged.
func withSchemaDecoding(cmd *cobra.Command, file string, hasFile bool, show func(kafkasync.Message) error) func(kafkasync.Message) error {
	open := sync.OnceValues(func() (*schema.Reader, error) {
		cfg, err := loadPartialConfig(cmd, file, "registry")
		if err != nil || cfg.Registry.URL == "" {
			return nil, err
		}
		return schema.NewReader(cfg.Registry)
	})

	return func(m kafkasync.Message) error {
		if !hasFile || !schema.HasSchemaID(m.Value) {
			return show(m)
		}

		reader, err := open()
		if err == nil && reader != nil {
			m.Value, err = reader.DecodeToJSON(cmd.Context(), m.Value)
		}
		if err != nil {
			return err
		}
		return show(m)
	}
}
