package main

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/control/setup"
	"github.com/kafkasync/kafkasync/source"
)

const (
	localFile     = setup.LocalFile
	installedFile = setup.InstalledFile
)

var errNoFile = errors.New("reading the config file: neither ./" + localFile + " nor " + installedFile +
	" exists: create a config file with 'kafkasync init', or specify one with -c FILE")

// addConfigFlag adds -c, which names the file that a command reads.
func addConfigFlag(cmd *cobra.Command, file *string) {
	const name = "config"
	cmd.Flags().StringVarP(file, name, "c", localFile, "the config `FILE`")
	cmd.Flags().Lookup(name).Annotations = map[string][]string{cobra.BashCompFilenameExt: {"yaml", "yml"}}
}

// addConfigFlagWithDefaultPaths adds the -c flag, with a help text that names the default paths
// that findConfigFile tries.
func addConfigFlagWithDefaultPaths(cmd *cobra.Command, file *string) {
	addConfigFlag(cmd, file)
	flag := cmd.Flags().Lookup("config")
	flag.Usage += " (default " + localFile + " if it exists, otherwise " + installedFile + ")"
	flag.DefValue = "" // the usage text already states the default
}

// findConfigFile returns the path of the config file: the value of -c if that flag is given, else
// localFile if it exists, else installedFile. For installedFile, it also loads the variables of the
// service, to which that file refers.
func findConfigFile(cmd *cobra.Command, file string) (path string, err error) {
	path = file
	if !cmd.Flags().Changed("config") {
		if path, err = firstExistingFile(file, installedFile); err != nil {
			return "", err
		}
	}
	return path, setup.LoadServiceEnvironment(path)
}

func firstExistingFile(paths ...string) (string, error) {
	for _, path := range paths {
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			return path, nil
		}
	}
	return "", errNoFile
}

// loadPartialConfig loads only the given keys of the config file. See config.LoadPart.
func loadPartialConfig(cmd *cobra.Command, file string, keys ...string) (*config.Config, error) {
	path, err := findConfigFile(cmd, file)
	if err != nil {
		return nil, err
	}
	return config.LoadPart(path, keys...)
}

// isNodeInSystemConfig reports whether the system-wide config file at path lists the node at
// address. The user did not ask for that file, so its token and certificate must not be used for
// any other node.
//
// For an admin command (admin is true), the error explains why the file's token cannot be used.
// Read-only commands get no error, because they may work without a token.
func isNodeInSystemConfig(path, address string, admin bool) (bool, error) {
	cfg, err := config.LoadPart(path, "cluster.nodes", "http.listen")
	switch {
	case err == nil && isConfiguredNodeAddress(cfg, address):
		return true, nil
	case !admin:
		return false, nil
	case err != nil: // the file may be readable only by root
		return false, err
	}

	return false, &kafkasync.Fault{
		What: address + " is not the address of a node in " + path,
		Fix:  "pass the config file of that node with -c FILE",
	}
}

// isConfiguredNodeAddress reports whether address is the HTTP address of a configured node.
func isConfiguredNodeAddress(cfg *config.Config, address string) bool {
	own := []string{cfg.HTTP.Listen}
	for _, n := range cfg.Cluster.Nodes {
		own = append(own, n.HTTP, n.HTTPListen)
	}
	host, port, err := net.SplitHostPort(address)
	return err == nil && slices.ContainsFunc(own, func(one string) bool {
		listen, at, err := net.SplitHostPort(one)
		return err == nil && at == port &&
			(source.CanonicalHost(listen) == source.CanonicalHost(host) || isWildcardHost(listen) && isThisMachine(host))
	})
}

// isWildcardHost reports whether listening on host binds all addresses of the machine.
func isWildcardHost(host string) bool { return host == "" || net.ParseIP(host).IsUnspecified() }

// isThisMachine reports whether host is an address or the name of this machine.
func isThisMachine(host string) bool {
	host = source.CanonicalHost(host)
	if ip := net.ParseIP(host); ip != nil {
		addresses, err := net.InterfaceAddrs()
		return ip.IsLoopback() || err == nil && slices.ContainsFunc(addresses, func(a net.Addr) bool {
			one, ok := a.(*net.IPNet)
			return ok && one.IP.Equal(ip)
		})
	}

	name, err := os.Hostname()
	return err == nil && strings.EqualFold(name, host)
}
