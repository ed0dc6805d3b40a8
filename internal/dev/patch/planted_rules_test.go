package patch

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync/internal/dev/tier"
)

func TestHeader_MustNameTestsOrSayThatPatchIsNoBug(t *testing.T) {
	for header, valid := range map[string]bool{
		"A bug.\n\nCaught-by: ./shop TestPrice":          true,
		"Shorter intervals. This is no bug.":             true,
		"A bug.":                                         false,
		"A bug.\n\nCaught-By: ./shop TestPrice":          false,
		"A bug.\n\nCaught-by: ./shop":                    false,
		"This is no bug.\n\nCaught-by: ./shop TestPrice": false,
	} {
		_, err := parseHeader("shop.patch", header+"\n\n--- a/shop.go\n")
		if (err == nil) != valid {
			t.Errorf("%q: got the error %v, want it to be valid: %t", header, err, valid)
		}
	}
}

func TestCaughtBy_MustNameTestOfThatPackage(t *testing.T) {
	for _, c := range []catchers{
		{pkg: ".", tests: []string{t.Name(), "TestCaughtBy"}},
		{pkg: "../tier", tests: []string{t.Name()}},
	} {
		if err := c.requireTestsExist("."); err == nil {
			t.Errorf("%v: got no error, want one for the missing test", c)
		}
	}
}

// Each patch adds one test to this package.
func TestPlantedBug_IsCaughtOnlyIfNamedTestFails(t *testing.T) {
	tier.Set(t, tier.Planted)
	const text = `Caught-by: ./internal/dev/patch TestPrice
Fails-with: too cheap

--- /dev/null
+++ b/internal/dev/patch/shop_test.go
@@ -0,0 +1,3 @@
+package patch_test
+import "testing"
+func %s
`
	root, err := moduleRoot(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	for name, tt := range map[string]struct{ test, want string }{
		"a failure":       {`TestPrice(t *testing.T) { t.Error("too cheap") }`, "<nil>"},
		"another failure": {`TestPrice(t *testing.T) { t.Error("no server") }`, "another reason"},
		"a pass":          {`TestPrice(t *testing.T) { t.Log("too cheap") }`, `the result "pass"`},
		"a skip":          {`TestPrice(t *testing.T) { t.Skip("too cheap") }`, `the result "skip"`},
		"another test":    {`TestPrices(t *testing.T) { t.Error("too cheap") }`, `the result ""`},
		"a compile error": {`TestPrice(t *testing.T) { "too cheap" }`, `the result ""`},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "shop.patch")
			diff := fmt.Sprintf(text, tt.test)
			if err := os.WriteFile(path, []byte(diff), 0o600); err != nil {
				t.Fatal(err)
			}

			p, err := parseHeader(path, diff)
			if err != nil {
				t.Fatal(err)
			}

			output, err := p.requireCaught(t, root)
			if !strings.Contains(fmt.Sprint(err), tt.want) {
				t.Errorf("got the error %v, want %s\n%s", err, tt.want, output)
			}
		})
	}
}
