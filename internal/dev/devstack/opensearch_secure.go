package devstack

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
)

const (
	// Password is the password of every user of StartSecureSearch and StartSecureKafka.
	Password = "kafkasync-test"
	// passwordHash is Password in bcrypt, at the lowest cost.
	passwordHash = "$2a$04$devstackdevstackdevstutA6DENLSWhNpDzOA45AtbMpxOuLLf0q"
	searchAdmin  = "admin"
)

// SearchUser is a user of a search engine, with a role of the same name.
type SearchUser struct {
	Name              string
	Indexes           []string // names and patterns
	IndexPrivileges   []string
	ClusterPrivileges []string
}

// secureOpenSearchEngine is older than openSearchEngine, because the security plugin must have the
// exact version of the engine, and Maven does not serve that of 3.5.
func secureOpenSearchEngine() searchEngine {
	e := openSearchEngine()
	e.release = "2.19.4"
	e.plugin = "opensearch-security"
	return e
}

// StartSecureSearch starts an engine that accepts only TLS, and only these users and
// AdminTransport. c is ComponentSecureOpenSearch or ElasticsearchComponent("8.15").
func StartSecureSearch(ctx context.Context, c Component, users ...SearchUser) (*OpenSearch, error) {
	var e searchEngine
	var err error
	switch c {
	case ComponentSecureOpenSearch:
		e, err = openSearchWithUsers(users)
	case ElasticsearchComponent("8.15"):
		e, err = elasticsearchWithUsers(users)
	default:
		return nil, fmt.Errorf("starting %s: it is no search engine with security", c)
	}
	if err != nil {
		return nil, fmt.Errorf("configuring %s: %w", c, err)
	}

	made, err := newCAAndServerCert("search", []string{"127.0.0.1"})
	if err != nil {
		return nil, err
	}
	e.files[caCertFile] = made.ca
	e.files[certFile] = made.cert
	e.files[keyFile] = made.key

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(made.ca))
	e.admin = adminTransport{&http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}}}
	return e.start(ctx, quickStartSearchJVMOptions)
}

// jsonObject is written as JSON, which both engines accept in their YAML files.
type jsonObject = map[string]any

func openSearchWithUsers(users []SearchUser) (searchEngine, error) {
	e := secureOpenSearchEngine()
	e.settings = "plugins.security.allow_default_init_securityindex: true\n" +
		"plugins.security.nodes_dn: [CN=search]\n" +
		"plugins.security.ssl.http.enabled: true\n"
	for _, layer := range []string{"http", "transport"} {
		e.settings += fmt.Sprintf("plugins.security.ssl.%s: {pemcert_filepath: %s, pemkey_filepath: %s, pemtrustedcas_filepath: %s}\n",
			layer, certFile, keyFile, caCertFile)
	}

	logins := jsonObject{searchAdmin: jsonObject{"hash": passwordHash}}
	roles := jsonObject{}
	members := jsonObject{"all_access": jsonObject{"users": []string{searchAdmin}}}
	for _, u := range users {
		logins[u.Name] = jsonObject{"hash": passwordHash}
		members[u.Name] = jsonObject{"users": []string{u.Name}}
		roles[u.Name] = jsonObject{
			"cluster_permissions": append([]string{}, u.ClusterPrivileges...), // not null
			"index_permissions":   []jsonObject{{"index_patterns": u.Indexes, "allowed_actions": u.IndexPrivileges}},
		}
	}

	basic := jsonObject{
		"http_enabled":           true,
		"order":                  0,
		"http_authenticator":     jsonObject{"type": "basic", "challenge": true},
		"authentication_backend": jsonObject{"type": "internal"},
	}

	e.files = map[string]string{}
	// The plugin initializes its index only if it finds all of these files.
	for _, f := range []struct {
		name, kind string
		entries    jsonObject
	}{
		{"config", "config", jsonObject{"config": jsonObject{"dynamic": jsonObject{"authc": jsonObject{"basic": basic}}}}},
		{"internal_users", "internalusers", logins},
		{"roles", "roles", roles},
		{"roles_mapping", "rolesmapping", members},
		{"action_groups", "actiongroups", jsonObject{}},
		{"tenants", "tenants", jsonObject{}},
		{"nodes_dn", "nodesdn", jsonObject{}},
		{"allowlist", "allowlist", jsonObject{"config": jsonObject{"enabled": false}}},
	} {

		f.entries["_meta"] = jsonObject{"type": f.kind, "config_version": 2}
		text, err := json.Marshal(f.entries)
		if err != nil {
			return e, err
		}
		e.files["opensearch-security/"+f.name+".yml"] = string(text)
	}
	return e, nil
}

// elasticsearchWithUsers keeps the users in files, because the security index needs a module that
// the test distribution lacks.
func elasticsearchWithUsers(users []SearchUser) (searchEngine, error) {
	e := elasticsearchEngine("8.15")
	e.settings = fmt.Sprintf("xpack.security.enabled: true\nxpack.security.http.ssl: {enabled: true, certificate: %s, key: %s}\n",
		certFile, keyFile)
	e.files = map[string]string{
		"users":       searchAdmin + ":" + passwordHash + "\n",
		"users_roles": "superuser:" + searchAdmin + "\n",
	}

	for _, u := range users {
		role, err := json.Marshal(jsonObject{
			"cluster": append([]string{}, u.ClusterPrivileges...), // not null
			"indices": []jsonObject{{"names": u.Indexes, "privileges": u.IndexPrivileges}},
		})
		if err != nil {
			return e, err
		}

		e.files["users"] += u.Name + ":" + passwordHash + "\n"
		e.files["users_roles"] += u.Name + ":" + u.Name + "\n"
		e.files["roles.yml"] += fmt.Sprintf("%s: %s\n", u.Name, role)
	}
	return e, nil
}

type adminTransport struct{ next http.RoundTripper }

func (t adminTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.SetBasicAuth(searchAdmin, Password)
	return t.next.RoundTrip(r)
}

// AdminTransport sends requests to an engine of StartSecureSearch as a user with all privileges.
func (s *OpenSearch) AdminTransport() http.RoundTripper { return s.engine.admin }

// CA returns the path of the CA certificate of an engine of StartSecureSearch.
func (s *OpenSearch) CA() string { return filepath.Join(s.dir, "config", caCertFile) }
