package dburl_test

import (
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/lib/dburl"
)

func TestRedis_TranslatesSpellings(t *testing.T) {
	for given, want := range map[string]string{
		"redis://sync@cache:6379/3": "redis://sync@cache:6379/3",
		"cache:6379":                "cache:6379",
		"redis://cache/1?pool_size=5&timeout=1&reconnect_attempts=2":             "redis://cache/1",
		"rediscache://cache/1?client_class=django_redis.client.X&password=a%40b": "redis://:a%40b@cache/1",
		"rediss://default:pw@cache?ssl_cert_reqs=CERT_REQUIRED&db=2":             "rediss://default:pw@cache/2",
		"redis://cache?ssl=True&socket_connect_timeout=5":                        "rediss://cache",
		"redis://cache?ssl=false&family=0":                                       "redis://cache",
		"valkeys://u:pw@cache:25061":                                             "rediss://u:pw@cache:25061",
		"tls://cache:6380?database=1":                                            "rediss://cache:6380/1",
		"a.example:6380,password=k+y/=,ssl=True,abortConnect=False":              "rediss://:k+y%2F=@a.example:6380",
	} {
		if got, err := dburl.Redis(given); got != want || err != nil {
			t.Errorf("%s: got %s and %v, want %s", given, got, err, want)
		}
	}
}

func TestRedis_RefusesByNameWithoutPassword(t *testing.T) {
	for given, want := range map[string]string{
		"rediss://:Za1@cache?ssl_cert_reqs=none":    "ssl_cert_reqs",
		"rediss://:Za1@cache?ssl_ca_certs=/ca.pem":  "ssl_ca_certs",
		"rediss://:Za1@cache?skip_verify=true":      "skip_verify",
		"rediss://:Za1@cache?tls_handshake_timeout": "tls_handshake_timeout",
		"rediss://:Za1@cache?ssl=false":             "disables it with ssl",
		"redis://:Za1@cache?key_prefix=app":         "key_prefix",
		"redis://cache?password=a&Za":               "an unknown parameter",
		"redis://cache?password=a&Zassl=1":          "an unknown parameter",
		"redis://:a@Za#b@cache":                     "an @ after the host",
		"redis://:1?Za=1@cache":                     "an unknown parameter",
	} {
		_, err := dburl.Redis(given)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "Za") {
			t.Errorf("%s: got %v, want %q and no password", given, err, want)
		}
	}
}

func FuzzRedis(f *testing.F) {
	f.Add("rediss://u:p@cache/1?db=2&ssl=true")
	f.Add("cache:6380,password=a&b,ssl=True")
	f.Fuzz(func(t *testing.T, text string) {
		got, err := dburl.Redis(text)
		if err == nil && strings.HasPrefix(text, "rediss://") && !strings.HasPrefix(got, "rediss:") {
			t.Errorf("%q: got %q, want TLS kept", text, got)
		}
	})
}
