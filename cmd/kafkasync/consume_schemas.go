package main

import (
	"sync"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/schema"
)

// withSchemas returns a printer that shows values with a schema as JSON. It reads the settings of the registry at the first
// such value, so that other topics need no secret of it. If hasFile is false, or the file has no registry, values stay as they are.
func withSchemas(cmd *cobra.Command, file string, hasFile bool, show func(kafkasync.Message) error) func(kafkasync.Message) error {
	open := sync.OnceValues(func() (*schema.Reader, error) {
		cfg, err := loadPart(cmd, file, "registry")
		if err != nil || cfg.Registry.URL == "" {
			return nil, err
		}
		return schema.NewReader(cfg.Registry)
	})
	return func(m kafkasync.Message) error {
		if !hasFile || !schema.HasID(m.Value) {
			return show(m)
		}
		reader, err := open()
		if err == nil && reader != nil {
			m.Value, err = reader.JSON(cmd.Context(), m.Value)
		}
		if err != nil {
			return err
		}
		return show(m)
	}
}
