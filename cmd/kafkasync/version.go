package main

import (
	"cmp"
	"io"
	"runtime"
	"runtime/debug"
	"strings"

	ck "github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/spf13/cobra"
)

// buildInfo describes this program and how it was built.
type buildInfo struct {
	// Version is the Go module's version; "devel" if it was not built from a release.
	Version    string `json:"version"`
	Revision   string `json:"revision,omitempty"` // the commit; absent if it is not known
	Modified   bool   `json:"modified"`           // whether files differed from the commit
	Go         string `json:"go"`
	Platform   string `json:"platform"`
	Librdkafka string `json:"librdkafka"`
}

func newVersionCmd() *cobra.Command {
	var asJSON bool

	cmd := &cobra.Command{
		Use:   "version",
		Short: "Print the versions of kafkasync, Go and librdkafka",
		Example: `  kafkasync version
  kafkasync version --json`,
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if asJSON {
				return writeJSON(cmd.OutOrStdout(), readBuildInfo())
			}
			return writeBuildInfo(cmd.OutOrStdout(), readBuildInfo())
		},
	}

	cmd.Flags().BoolVar(&asJSON, "json", false, "print a JSON object")
	return cmd
}

// addVersionFlag adds --version and -v, which print the same as 'kafkasync version'.
func addVersionFlag(root *cobra.Command) {
	var text strings.Builder
	_ = writeBuildInfo(&text, readBuildInfo()) // writing to a strings.Builder cannot fail
	root.Version = readBuildInfo().Version
	root.SetVersionTemplate(text.String())
	root.Flags().BoolP("version", "v", false, "print the version")
}

// release is the version, set by the linker: -ldflags "-X main.release=v0.7.0". The image is built
// without the Git tag from which Go would derive it.
var release string //nolint:gochecknoglobals // the linker can set nothing else

func readBuildInfo() buildInfo {
	_, librdkafka := ck.LibraryVersion()
	b := buildInfo{
		Version:    cmp.Or(release, "devel"),
		Go:         runtime.Version(),
		Platform:   runtime.GOOS + "/" + runtime.GOARCH,
		Librdkafka: librdkafka,
	}

	info, ok := debug.ReadBuildInfo()
	if !ok {
		return b
	}

	b.Version = cmp.Or(release, strings.Trim(info.Main.Version, "()"), b.Version)
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			b.Revision = s.Value
		case "vcs.modified":
			b.Modified = s.Value == "true"
		}
	}
	return b
}

func writeBuildInfo(w io.Writer, b buildInfo) error {
	revision := cmp.Or(b.Revision, "unknown")
	if b.Modified {
		revision += ", with uncommitted changes"
	}

	return writeTable(w, [][]string{
		{"kafkasync", b.Version},
		{"revision", revision},
		{"go", b.Go + " " + b.Platform},
		{"librdkafka", b.Librdkafka},
	})
}
