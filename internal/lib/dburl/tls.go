package dburl

import (
	"cmp"
	"fmt"
	"slices"
)

// tlsLevel is what a URL demands of TLS. Higher levels are stricter.
type tlsLevel int

const (
	unspecified tlsLevel = iota
	disabled
	preferred
	required
	verifyCA
	verifyFull
)

// tlsLevels returns the level that each folded value of a parameter demands, or nil if the
// parameter is not such a switch.
func tlsLevels(name string) map[string]tlsLevel {
	flag := func(on, off tlsLevel) map[string]tlsLevel {
		return map[string]tlsLevel{"true": on, "1": on, "false": off, "0": off}
	}

	switch name {
	case "sslmode", "ssl", "tls":
		return map[string]tlsLevel{
			"disable": disabled, "disabled": disabled, "false": disabled, "0": disabled,
			"allow": preferred, "prefer": preferred, "preferred": preferred,
			"require": required, "required": required, "noverify": required, "skipverify": required, "trust": required,
			"verifyca": verifyCA, "verifyfull": verifyFull, "verifyidentity": verifyFull, "true": verifyFull, "1": verifyFull,
			`{"rejectunauthorized":true}`: verifyFull, `{"rejectunauthorized":false}`: required,
		}
	case "usessl":
		return flag(required, disabled)
	case "requiressl", "trustservercertificate":
		return flag(required, unspecified)
	case "ssldisabled":
		return flag(disabled, unspecified)
	case "verifyservercertificate", "sslverifycert":
		return flag(verifyCA, unspecified)
	case "sslverify", "sslverifyidentity", "sslverifyservercert":
		return flag(verifyFull, unspecified)
	case "sslcheckhostname":
		return flag(verifyFull, verifyCA)
	case "sslaccept":
		return map[string]tlsLevel{"strict": verifyFull, "acceptinvalidcerts": required}
	case "sslfactory":
		return map[string]tlsLevel{"org.postgresql.ssl.nonvalidatingfactory": required, "org.postgresql.ssl.defaultjavasslfactory": verifyCA}
	// The sources already behave as these values ask.
	case "enabledtlsprotocols", "tlsversions":
		return map[string]tlsLevel{"tlsv1.2": unspecified, "tlsv1.2,tlsv1.3": unspecified}
	case "allowpublickeyretrieval":
		return map[string]tlsLevel{"true": unspecified}
	}
	return nil
}

// tlsDemands collects what the parameters of a URL demand of TLS.
type tlsDemands struct {
	given   URL // as it was written
	driver  driver
	dialect dialect

	strictest tlsLevel
	fallback  tlsLevel // applies only if no parameter demands a level
	ifEnabled tlsLevel // the minimum, unless TLS is disabled
	chosen    bool     // see URL.choosesTLS

	switches int    // the number of switches
	foreign  bool   // the source's driver does not know one of them
	invalid  bool   // the source's own parameter has an unknown value
	off, on  string // a parameter that disables TLS, and one that needs it
}

// addSwitch adds a parameter for which tlsLevels has values.
func (t *tlsDemands) addSwitch(p Param) error {
	d := t.dialect
	name := fold(p.Name)
	value := fold(Unescape(p.Value))
	level, known := tlsLevels(name)[value]

	jdbcSSL := t.given.jdbc && name == "ssl" && (value == "true" || value == "")
	libpqSSL := t.given.Kind == Postgres && !t.given.jdbc && p == Param{"ssl", "true"}
	ownMode := p.Name == d.mode && (p.Value == "allow" && t.given.Kind == Postgres || slices.Contains(d.modes, p.Value))

	t.switches++
	t.foreign = t.foreign || !ownMode && !libpqSSL

	if name == "sslfactory" && level == verifyCA {
		t.ifEnabled = verifyCA // Java's own factory verifies in every mode, but does not enable TLS
		return nil
	}

	if level == disabled {
		t.off = p.Name
	} else if level >= required || jdbcSSL {
		t.on = p.Name
	}

	switch {
	case jdbcSSL && t.pgjdbcVerifies(), name == "usessl" && level == required && t.mariadbVerifies():
		t.strictest = verifyFull
	case jdbcSSL:
		t.fallback = verifyFull
	case libpqSSL && !t.given.Has("sslmode"):
		t.strictest = verifyFull // libpq would not verify, but node-postgres does
	case libpqSSL:
		t.strictest = max(t.strictest, required)
	case !known && p.Name == d.mode:
		t.invalid = true
	case !known:
		return fmt.Errorf("has a value of %s that kafkasync cannot translate: replace that parameter with %s=%s, or another mode",
			p.Name, d.mode, d.modes[verifyFull])
	case level == unspecified, level == disabled && !t.obeysDisabling(p):
	default:
		t.strictest = max(t.strictest, level)
		t.chosen = true
	}
	return nil
}

// addFile adds a parameter that was written as name, and that the source calls renamed.
func (t *tlsDemands) addFile(name, renamed string) {
	switch {
	case renamed == "ssl-ca":
		t.fallback = verifyFull
	case (renamed == "ssl-cert" || renamed == "ssl-key") && name != renamed:
		// PyMySQL and Prisma never fall back to plaintext if they have a certificate.
		t.ifEnabled = max(t.ifEnabled, required)
	}
}

// setTLSMode leaves the URL with at most one TLS switch: the source's own parameter, set to the
// strictest level that the URL demands.
func (u *URL) setTLSMode(t *tlsDemands) error {
	d := t.dialect
	u.choosesTLS = t.chosen

	switch {
	case t.invalid && t.switches == 1 && t.ifEnabled == unspecified:
		return nil // it may be a ${NAME} reference; otherwise Validate or the driver refuses it
	case t.invalid:
		return u.validateMode()
	case t.switches > 1 && !t.foreign && u.Kind != Postgres:
		return nil // unlike libpq, Validate refuses a repeated parameter
	case t.off != "" && t.on != "" && t.foreign:
		return fmt.Errorf("disables TLS with %s, but needs TLS for %s: remove one of the two", t.off, t.on)
	}

	level := cmp.Or(t.strictest, t.fallback)
	if level != disabled {
		level = max(level, t.ifEnabled)
	}

	if t.switches == 1 && !t.foreign && u.level() == level {
		return nil // the URL stays as it was written
	}
	u.Params = without(u.Params, d.mode)
	if level != unspecified {
		u.Params = append(u.Params, Param{d.mode, d.modes[level]})
	}
	return nil
}

// level returns the level that the source's own parameter names.
func (u URL) level() tlsLevel {
	mode := dialectOf(u.Kind).mode
	return tlsLevels(mode)[fold(u.Get(mode))]
}
