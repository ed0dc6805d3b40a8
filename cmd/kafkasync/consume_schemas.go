package main

import (
	"sync"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/datapath/schema"
)

// withSchemaDecoding returns a printer that decodes schema-encoded values to JSON. It reads the
// registry settings at the first such value, so that other topics do not need the registry's
// credentials. If hasFile is false, or no registry is configured, values are printed unchanged.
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
