package dburl_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/config"
	"github.com/kafkasync/kafkasync/internal/dev/tier"
	pgserver "github.com/kafkasync/kafkasync/source/postgres/server"
)

// parseConfig parses a config file with these keys of a source, and a Postgres target if target is
// not "". ${PASSWORD} is the password.
func parseConfig(kind, source, target, password string) (*config.Config, error) {
	text := fmt.Sprintf("kafka: embedded\npipelines: [{name: p, source: {%s: {%s}}}]\nstores: []\n", kind, source)
	if target != "" {
		text = strings.Replace(text, "[]", "[{name: s, table: a.b, postgres: {"+target+", table: c.d}}]", 1)
	}

	cfg, err := config.Parse("f", []byte(text), func(string) (string, bool) { return password, true })
	if err == nil && cfg.StoresProblem != nil {
		return nil, cfg.StoresProblem
	}
	return cfg, err
}

// sample is a generated URL that is accepted on its own.
type sample struct {
	url   string
	query query
	floor protection
}

func acceptedSample(random *rand.Rand, d *driver, all []driver, m *impostor) sample {
	for {
		url, q, floor := d.generate(random, all)
		url = m.placeholders.Replace(url)

		if _, err := parse(url); err == nil {
			return sample{url, q, floor}
		}
	}
}

func TestURL_NeverGetsWeakerTLSThanInItsOwnDriver(t *testing.T) { checkTLSOfAllDrivers(t, 30) }

func TestURL_NoPartOfPasswordIsPrinted(t *testing.T) { checkPasswordsOfAllForms(t, 20) }

func TestURL_PropertiesHoldForManyMoreURLs(t *testing.T) {
	tier.Set(t, tier.Control)

	checkTLSOfAllDrivers(t, 200)
	checkPasswordsOfAllForms(t, 150)
}

// checkTLSOfAllDrivers checks that many config files for each driver.
func checkTLSOfAllDrivers(t *testing.T, samples int) {
	t.Helper()
	files := trustTestCA(t)
	all := drivers()
	impostors := map[bool]*impostor{true: startImpostor(t, true, files), false: startImpostor(t, false, files)}

	for i := range all {
		d := &all[i]
		random := rand.New(rand.NewPCG(1, uint64(i)))
		m := impostors[d.kind == "postgres"]
		relatives := slices.DeleteFunc(slices.Clone(all), func(other driver) bool {
			return (other.kind == "postgres") != m.postgres
		})

		seen := map[protection]bool{}
		for range samples {
			primary := acceptedSample(random, d, all, m)
			replica := acceptedSample(random, new(pick(random, relatives)), all, m)
			seen[checkTLS(t, m, d.kind, primary, replica)] = true
		}

		if !seen[trustedHost] || !seen[opportunistic] && !seen[encrypted] {
			t.Errorf("%s: got the protections %v, want samples that connect with and without verifying", d.name, seen)
		}
	}
}

// checkTLS checks primary as the url of a source and of a target, and replica as the source's
// read_url. It returns the protection of the source.
func checkTLS(t *testing.T, m *impostor, kind string, primary, replica sample) protection {
	t.Helper()
	source, target := fmt.Sprintf("url: %q, read_url: %q", primary.url, replica.url), ""
	expect := func(role, final string, floor protection) protection {
		got, usable := m.protectionOf(final)
		if usable && got < floor {
			t.Errorf("%s: the %s got %s, which demands %s, want %s", source, role, final, got, floor)
		}
		return got
	}

	if m.postgres {
		target = fmt.Sprintf("url: %q", primary.url)
	}
	cfg := must(parseConfig(kind, source, target, ""))
	if m.postgres {
		expect("target", cfg.Stores[0].Target.TextSetting("url"), primary.floor)
	}

	// A replica without TLS parameters must also have the TLS that its primary requires.
	if len(replica.query) == 0 && primary.floor >= encrypted {
		replica.floor = primary.floor
	}
	p := cfg.Pipelines[0]
	expect("replica", cmp.Or(p.Postgres.ReadURL, p.MySQL.ReadURL), replica.floor)

	return expect("source", cmp.Or(p.Postgres.URL, p.MySQL.URL), primary.floor)
}

// Without another of Prisma's parameters, sslcert may be a client certificate.
func TestURL_CertificateWithoutKeyGetsAdviceForPrisma(t *testing.T) {
	url := "postgres://cdc@db/shop?sslmode=require&sslcert=" + trustTestCA(t) + "/ca"

	_, err := pgserver.NewConnector(pgserver.Config{URL: must(parse(url)).Text()}, "test", nil)
	if _, fault := kafkasync.FaultOf(err); !strings.Contains(fault.Fix, "rename it to sslrootcert") {
		t.Errorf("got %v with the fix %q, want the advice to write sslrootcert", err, fault.Fix)
	}
}

// secretWord matches each word that generatePassword uses, and nothing else in a URL or an error.
var secretWord = regexp.MustCompile(`(?i)zq|471`)

// generatePassword returns a password that nobody has escaped. Its words can pass for a host, a
// port or a parameter, but none has the form of a server setting, such as work_mem: nothing tells
// that from a real parameter.
func generatePassword(random *rand.Rand) string {
	words := []string{"zq", "Zq7", "4711", "zqsslx", "tlsZq", "Zq_X", "Zq.X", ""}
	delimiters := []string{
		"@", "@", "/", "/", "?", "?", "&", "&", "=", "=", ":", "#", ";", ",", " ", "%", "+", "'", `\`, "(", ")",
	}

	parts := []string{pick(random, words)}
	for range 1 + random.IntN(4) {
		parts = append(parts, pick(random, delimiters), pick(random, words))
	}
	return strings.Join(parts, "")
}

// passwordForms returns URLs by the kind of their source.
func passwordForms() map[string][]string {
	return map[string][]string{
		"postgres": {
			"postgres://cdc:PASSWORD@db/shop", "postgresql+psycopg://cdc:PASSWORD@db:5432/shop?sslmode=require",
			"postgres://db/shop?user=cdc&password=PASSWORD", "postgres://db:5432?user=cdc&password=PASSWORD",
			"postgres://cdc@db/shop?sslpassword=PASSWORD&work_mem=1MB",
			"postgres://db?dbname=shop&user=cdc&Password=PASSWORD",
			"jdbc:postgresql://db/shop?user=cdc&password=PASSWORD",
			"jdbc:postgresql://db/shop?password=PASSWORD&user=cdc&ssl",
			"jdbc:postgresql://db/shop?user=cdc;password=PASSWORD", "jdbc:postgresql://cdc:PASSWORD@db/shop",
			"host=db user=cdc password=PASSWORD dbname=shop", "host=db user=cdc dbname=shop password='PASSWORD'",
		},
		"mysql": {
			"mysql://cdc:PASSWORD@db/shop", "mysql2://cdc:PASSWORD@db:3306?ssl_mode=required",
			"cdc:PASSWORD@tcp(db)/shop?tls=true",
			"jdbc:mysql://db/shop?user=cdc&password=PASSWORD", "jdbc:mysql://db:3306?user=cdc&password=PASSWORD",
		},
		"mariadb": {"mariadb://cdc:PASSWORD@db/", "jdbc:mariadb://db/shop?password=PASSWORD&user=cdc&useSsl=true"},
	}
}

// checkPasswordsOfAllForms checks that many passwords in each form.
func checkPasswordsOfAllForms(t *testing.T, samples int) {
	t.Helper()
	for kind, forms := range passwordForms() {
		accepted := 0
		for i, form := range forms {
			random := rand.New(rand.NewPCG(2, uint64(i)))
			for range samples {
				password := generatePassword(random)
				url := strings.Replace(form, "PASSWORD", pick(random, []string{password, "${PASSWORD}"}), 1)

				text, ok := printable(kind, url, password, random.IntN(3))
				if secretWord.MatchString(text) {
					t.Errorf("%s with the password %q: got\n%s\nwant no part of the password", url, password, text)
				}
				if ok {
					accepted++
				}
			}
		}

		if accepted == 0 {
			t.Errorf("%s: got no accepted URL, want some", kind)
		}
	}
}

// printable returns all that kafkasync or the server could print about a URL in one of its three
// roles, and whether the URL is accepted.
func printable(kind, url, password string, role int) (text string, accepted bool) {
	source, target := fmt.Sprintf("url: %q", url), ""
	plain := fmt.Sprintf("url: '%s://cdc@db/shop'", kind)
	switch {
	case role == 1:
		source = plain + ", read_" + source
	case role == 2 && kind == "postgres":
		source, target = plain, source
	}

	// An error quotes the line of the config file.
	cfg, err := parseConfig(kind, source, target, password)
	if err != nil {
		return err.Error(), false
	}
	_, err = parseConfig(kind, source+", unknown: 1", target, password)
	text = fmt.Sprintf("%v %+v", err, cfg)

	p := cfg.Pipelines[0]
	final := cmp.Or(p.Postgres.ReadURL, p.Postgres.URL, p.MySQL.ReadURL, p.MySQL.URL)
	if target != "" {
		final = cfg.Stores[0].Target.TextSetting("url")
	}
	return text + publicParts(kind, final), true
}

// publicParts returns the parts of a source's URL that connection errors and the server's log name.
func publicParts(kind, url string) string {
	if kind != "postgres" {
		at := strings.LastIndexByte(url, '@')
		_, credentials, _ := strings.Cut(url[:at], "://")
		user, _, _ := strings.Cut(credentials, ":")
		return user + url[at:]
	}

	c, err := pgconn.ParseConfig(url)
	if err != nil {
		return "" // the source replaces this error
	}

	text := fmt.Appendln(nil, c.Host, c.Port, c.User, c.Database, c.RuntimeParams)
	for _, other := range c.Fallbacks {
		text = fmt.Appendln(text, other.Host, other.Port)
	}
	return string(text)
}
