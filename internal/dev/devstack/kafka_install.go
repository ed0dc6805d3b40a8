package devstack

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
)

const kafkaVersion = "4.3.1" // the same as in kafka.pom.xml, which a test checks

//go:embed kafka.pom.xml
var kafkaPOM []byte

// kafkaJarsDir returns the directory of Kafka's jars.
func kafkaJarsDir() (string, error) {
	cache, err := cacheDir()
	if err != nil {
		return "", err
	}
	return filepath.Join(cache, "kafka-"+kafkaVersion), nil
}

// The files of Kafka's startup cache, a directory next to the jars. They halve the CPU time needed
// to start a new broker.
const (
	// The JVM's class data sharing archive. Java ignores an archive of another version, and some
	// versions write none.
	kafkaClasses = "classes.jsa"
	// the cluster's bootstrap records, as Kafka's storage tool writes them
	kafkaBootstrap = "bootstrap.checkpoint"
)

func kafkaInstalled() bool {
	libs, err := kafkaJarsDir()
	return err == nil && jarsInstalled(libs) && exists(kafkaStartupCacheDir(libs))
}

// kafkaStartupCacheDir returns the directory of the startup cache for the jars in libs.
func kafkaStartupCacheDir(libs string) string { return libs + "-start" }

func installKafka(ctx context.Context, log io.Writer) error {
	libs, err := kafkaJarsDir()
	if err != nil {
		return err
	}

	if err := installJars(ctx, log, "Apache Kafka "+kafkaVersion+" (Maven, 54 MB)", libs, kafkaPOM); err != nil {
		return err
	}
	return createKafkaStartupCache(ctx, libs)
}

// createKafkaStartupCache runs a server once and saves the files that make later starts cheaper.
func createKafkaStartupCache(ctx context.Context, libs string) error {
	start := kafkaStartupCacheDir(libs)
	if exists(start) {
		return nil
	}

	return createDirAtomically(start, func(_, staged string) error {
		if err := os.Mkdir(staged, 0o755); err != nil {
			return fmt.Errorf("preparing the start of Kafka: %w", err)
		}

		k, err := startKafka(ctx, libs, KafkaConfig{
			Java: append(quickStartJVMOptions(),
				"-XX:+IgnoreUnrecognizedVMOptions", "-XX:ArchiveClassesAtExit="+filepath.Join(staged, kafkaClasses)),
		})
		if err != nil {
			return err
		}

		first, err := os.ReadFile(filepath.Join(k.filePath("data"), kafkaBootstrap))
		if err == nil {
			err = os.WriteFile(filepath.Join(staged, kafkaBootstrap), first, 0o644)
		}
		return errors.Join(err, k.Stop(), k.Close())
	})
}

// DebeziumVersion is the version of the connectors in ComponentDebezium.
const DebeziumVersion = "3.7.1" // the same as in debezium.pom.xml, which a test checks

//go:embed debezium.pom.xml
var debeziumPOM []byte

// DebeziumJarsDir returns the directory of the jars of ComponentDebezium.
func DebeziumJarsDir() (string, error) { return packagesDir("debezium", debeziumPOM) }

func debeziumInstalled() bool {
	libs, err := DebeziumJarsDir()
	return err == nil && jarsInstalled(libs)
}

func installDebezium(ctx context.Context, log io.Writer) error {
	libs, err := DebeziumJarsDir()
	if err != nil {
		return err
	}
	return installJars(ctx, log, "Debezium "+DebeziumVersion+" and Kafka Connect (Maven, 48 MB)", libs, debeziumPOM)
}
