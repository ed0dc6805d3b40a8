package dburl_test

import (
	"cmp"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/kafkasync/kafkasync/internal/lib/dburl"
)

// translation is a spelling of a URL and its result. If want is "", the URL stays as it is.
type translation struct{ text, want string }

func translations() []translation {
	return []translation{
		{
			"postgresql://c%40c:p+w@[::1]:5433,h2/shop?sslmode=allow" +
				"&options=-c%20a&connect_timeout=3&application_name=x",
			"",
		},
		{"postgres://cdc@/shop?host=/run/postgresql&statement_timeout=5&search_path=a", ""},
		{"postgres://cdc:a?b@db/shop?sslmode=require&sslrootcert=ca&channel_binding=require", ""},
		{"mariadb://cdc@db1:1,db2/?tls=verify-ca&ssl-ca=ca&ssl-cert=c&ssl-key=k", ""},
		{"mysql://cdc@db/shop", ""},

		{"postgres://db/shop?user=c@c&password=p&options=-c%20a&TimeZone=UTC&work_mem=1MB&app.tenant=7&sslsni=0", ""},
		{"postgres://cdc@db/shop?sslcert=client", ""},
		{"mysql://cdc@db/?ssl-cert=c&ssl-key=k", ""},

		{"postgres://cdc@db/shop?gssencmode=prefer&require_auth=scram-sha-256", ""},
		{"jdbc:postgresql://db/shop?user=cdc&requireAuth=md5", "postgres://db/shop?user=cdc&require_auth=md5"},
		{"postgres://cdc@db/shop?ssl=true", "postgres://cdc@db/shop?sslmode=verify-full"},
		{"postgres://cdc@db/shop?ssl=true&sslmode=require", "postgres://cdc@db/shop?sslmode=require"},
		{"postgres://cdc@db/shop?sslmode=verify-full&ssl=true", "postgres://cdc@db/shop?sslmode=verify-full"},
		{"postgres://cdc@db/shop?sslmode=disable&sslmode=require", "postgres://cdc@db/shop?sslmode=require"},
		{
			"postgres://cdc@db/shop?sslaccept=strict&sslcert=ca",
			"postgres://cdc@db/shop?sslrootcert=ca&sslmode=verify-full",
		},
		{
			"postgres://cdc@db/shop?schema=public&sslmode=require&sslcert=ca",
			"postgres://cdc@db/shop?sslmode=require&sslrootcert=ca",
		},
		{"mysql://cdc@db/shop?sslcert=ca", "mysql://cdc@db/shop?ssl-ca=ca&tls=verify-full"},
		{"mysql://cdc@db/shop?sslcert=ca&sslaccept=accept_invalid_certs", "mysql://cdc@db/shop?tls=required"},
		{"jdbc:mariadb://db/?user=cdc&useSSL=true&requireSSL=true", "mariadb://cdc@db/?tls=verify-full"},
		{"jdbc:mysql://db/?user=cdc&useSSL=true&permitMysqlScheme=true", "mysql://cdc@db/?tls=verify-full"},
		{
			"jdbc:postgresql://db/shop?user=cdc&sslmode=require&sslfactory=" + javaFactory,
			"postgres://db/shop?user=cdc&sslmode=verify-ca",
		},
		{"jdbc:postgresql://db/shop?user=cdc&ssl=false", "postgres://db/shop?user=cdc"},
		{
			"jdbc:postgresql://db/shop?user=cdc&sslmode=disable&sslfactory=" + javaFactory,
			"postgres://db/shop?user=cdc&sslmode=disable",
		},
		{
			"jdbc:postgresql://db/shop?user=cdc&ssl&sslfactory=" + trustingFactory,
			"postgres://db/shop?user=cdc&sslmode=require",
		},

		{"postgresql+asyncpg://cdc@db/shop?ssl=require", "postgres://cdc@db/shop?sslmode=require"},
		{"postgis://cdc@db/shop?pool=5&encoding=unicode&prepared_statements=false", "postgres://cdc@db/shop"},
		{"postgres://cdc@db/shop?schema=public&pgbouncer=true&connection_limit=1", "postgres://cdc@db/shop"},
		{
			"postgres://cdc@db/shop?sslmode=require&sslaccept=strict&schema=app",
			"postgres://cdc@db/shop?search_path=app&sslmode=verify-full",
		},
		{"postgres://cdc@db/shop?sslmode=no-verify", "postgres://cdc@db/shop?sslmode=require"},
		{
			"jdbc:postgresql://db/shop?user=cdc&password=a+b=&ssl",
			"postgres://db/shop?user=cdc&password=a%20b%3D&sslmode=verify-full",
		},
		{"jdbc:postgresql://db/shop?user=cdc&ssl=true&sslmode=require", "postgres://db/shop?user=cdc&sslmode=require"},
		{
			"jdbc:postgresql://a,b/shop?user=cdc&targetServerType=preferSecondary",
			"postgres://a,b/shop?user=cdc&target_session_attrs=prefer-standby",
		},
		{
			"host=a,::1 port=5433 user=c@c dbname = shop password='it\\'s &' pool=5",
			"postgres://c%40c@a:5433,[::1]:5433/shop?password=it's%20%26",
		},
		{
			"host=/run/postgresql user=cdc dbname=shop sslmode=verify-ca",
			"postgres://cdc@%2Frun%2Fpostgresql/shop?sslmode=verify-ca",
		},
		{"port=5433 user=cdc dbname=shop", "postgres://cdc@/shop?port=5433"},
		{"mysql://cdc@db/shop?ssl-mode=REQUIRED", "mysql://cdc@db/shop?tls=required"},
		{
			"mysql2://cdc@db/shop?encoding=utf8mb4&pool=5&reconnect=true&sslca=ca",
			"mysql://cdc@db/shop?ssl-ca=ca&tls=verify-full",
		},
		{"trilogy://cdc@db?ssl_mode=verify_ca&ssl_ca=ca", "mysql://cdc@db/?ssl-ca=ca&tls=verify-ca"},
		{
			"mysql+pymysql://cdc@db/shop?ssl_verify_cert=true&ssl_verify_identity=true",
			"mysql://cdc@db/shop?tls=verify-full",
		},
		{`mysql://cdc@db/shop?ssl={"rejectUnauthorized":true}`, "mysql://cdc@db/shop?tls=verify-full"},
		{
			"jdbc:mysql://db/shop?user=c@c&password=a/b&useSSL=false&serverTimezone=Z",
			"mysql://c%40c:a%2Fb@db/shop?tls=disabled",
		},
		{"jdbc:mysql://db/shop?user=cdc&useSSL=true&verifyServerCertificate=true", "mysql://cdc@db/shop?tls=verify-ca"},
		{"jdbc:mariadb://db/shop?user=cdc&useSsl=true", "mariadb://cdc@db/shop?tls=verify-full"},
		{
			"jdbc:mariadb://db/shop?user=cdc&useSsl=true&trustServerCertificate=true",
			"mariadb://cdc@db/shop?tls=required",
		},
		{"cdc:p@s/s@tcp(db:3307)/shop?parseTime=true&tls=true", "mysql://cdc:p%40s%2Fs@db:3307/shop?tls=verify-full"},
	}
}

func parse(text string) (dburl.URL, error) {
	u, err := dburl.Parse(text)
	return u, cmp.Or(err, u.Validate())
}

func TestParse_TranslatesSpellings(t *testing.T) {
	for _, tt := range translations() {
		want := cmp.Or(tt.want, tt.text)
		if u, err := parse(tt.text); err != nil || u.Text() != want {
			t.Errorf("%s: got %s and %v, want %s", tt.text, u.Text(), err, want)
		}
	}
}

func TestParse_RefusesUntranslatableTLSParameterByName(t *testing.T) {
	for text, want := range map[string]string{
		"jdbc:mysql://db/?user=c&password=p&trustCertificateKeyStoreUrl=file:x": "trustCertificateKeyStoreUrl",
		"jdbc:mysql://db/?user=c&enabledTLSProtocols=TLSv1.3":                   "enabledTLSProtocols",
		"jdbc:mysql://db/?user=c&useSSL=false&requireSSL=true": "disables TLS with useSSL, " +
			"but needs TLS for requireSSL",
		"jdbc:postgresql://db/shop?user=c&sslfactory=com.example.Mine":       "sslfactory",
		"postgres://c@db/shop?sslmode=disable&sslaccept=strict":              "sslmode",
		"postgres://c@db/shop?password=p&sslidentity=client.p12":             "sslidentity",
		"postgres://c@db/shop?sslcrl=revoked":                                "sslcrl",
		"postgres://c@db/shop?sslmode=typo&sslmode=require&sslaccept=strict": "invalid sslmode",
		"mysql2://c@db/?sslcipher=x":                                         "sslcipher",
		"mysql2://c@db/?ssl_mode=required&sslca=ca":                          "ssl-ca",
		"mysql://c@db/?ssl=Amazon%20RDS":                                     "value of ssl",
		"mysql://c@db/?tls=custom&useSSL=true":                               "invalid tls",
		"mysql+ssl://c@db/":                                                  "does not start with",
	} {
		if _, err := parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}
	}
}

// The server would refuse these too, but only after it has got the password.
func TestParse_RefusesUnsupportedLoginOptionByName(t *testing.T) {
	for text, want := range map[string]string{
		"postgres://c@db/shop?gssencmode=require":                  "gssencmode",
		"postgres://c@db/shop?gssencmode=re%71uire":                "gssencmode",
		"host=db user=c dbname=shop gssencmode=require":            "gssencmode",
		"jdbc:postgresql://db/shop?user=c&gssEncMode=REQUIRE":      "gssencmode",
		"jdbc:postgresql://db/shop?user=c&socketFactory=my.Tunnel": "socketFactory",
		"postgres://c@db/shop?hostaddr=127.0.0.2":                  "hostaddr",
		"postgres://c@db/shop?requirepeer=postgres":                "requirepeer",
		"postgres://c@db/shop?oauth_client_secret=s":               "oauth_client_secret",
		"postgres://c@db/shop?scram_client_key=k":                  "scram_client_key",
	} {
		if _, err := parse(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", text, err, want)
		}

		_, err := parseConfig("postgres", `url: "postgres://c@db/shop"`, fmt.Sprintf("url: %q", text), "")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s as a target: got %v, want %q", text, err, want)
		}
	}
}

func FuzzParseIsIdempotent(f *testing.F) {
	for _, tt := range translations() {
		f.Add(tt.text)
	}

	f.Fuzz(func(t *testing.T, text string) {
		u, err := parse(text)
		if err != nil {
			return
		}

		again, err := parse(u.Text())
		if err != nil || again.Password() != u.Password() || again.Database() != u.Database() {
			t.Errorf("%q: got %q, and then %q with %v, want the same password and database",
				text, u.Text(), again.Text(), err)
		}
	})
}

// Any password must reach the driver unchanged, and leave no trace in the URL without it.
func FuzzParseKeepsPassword(f *testing.F) {
	for _, password := range []string{"plain", `a b'c\d`, "a@b/c?d#e&f=g+h%20;", "größe:"} {
		f.Add(password)
	}

	f.Fuzz(func(t *testing.T, password string) {
		if password == "" || strings.ContainsAny(password, "\x00\n") {
			return
		}

		quoted := strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(password)
		encoded := strings.ReplaceAll(url.QueryEscape(password), "+", "%20")
		for _, text := range []string{
			"postgis://cdc:" + encoded + "@db/shop",
			"jdbc:postgresql://db/shop?password=" + url.QueryEscape(password) + "&username=cdc",
			"host=db password='" + quoted + "' user=cdc dbname=shop",
			"jdbc:mysql://db/shop?user=cdc&password=" + encoded, "cdc:" + password + "@tcp(db)/shop",
		} {
			if strings.HasPrefix(text, "cdc:") && strings.Contains(password, "://") ||
				strings.HasPrefix(text, "cdc://") {
				continue // reads as a scheme
			}

			u, err := parse(text)
			bare := u.WithoutPassword().Text()
			isBare := strings.HasSuffix(bare, "://cdc@db/shop") || bare == "postgres://db/shop?user=cdc"
			if err != nil || u.Password() != password || !isBare {
				t.Fatalf("%q: got the password %q, the rest %q, and %v, want %q and no trace of it in the rest",
					text, u.Password(), bare, err, password)
			}

			if u.Kind != dburl.Postgres {
				continue
			}
			if cfg, err := pgconn.ParseConfig(u.Text()); err != nil || cfg.Password != password {
				t.Errorf("%q: got another password or the error %v from the driver, want %q", u.Text(), err, password)
			}
		}
	})
}
