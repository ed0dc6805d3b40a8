package patch

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const source = `package shop

func price() int {
	if !open {
		return 0
	}

	return 7
}

func stock() {
}
`

func TestApply_HunkMustMatchWholeLinesExactlyOnce(t *testing.T) {
	const header = "--- a/shop.go\n+++ b/shop.go\n"
	for name, tt := range map[string]struct {
		patches []string
		want    string // in the patched file, or in the error
		fails   bool
	}{
		"at another line": {
			[]string{header + "@@ -70,1 +70,1 @@ func price() int {\n-\treturn 7\n+\treturn 8\n"},
			"\n\treturn 8\n}\n",
			false,
		},

		"an empty line": {
			[]string{header + "@@ -6,2 +6,2 @@\n\n-\treturn 7\n+\treturn 8\n"}, "\t}\n\n\treturn 8\n}\n", false,
		},

		"two hunks": {
			[]string{header + "@@ -5 +5 @@\n-\t\treturn 0\n+\t\treturn 1\n@@ -8 +8 @@\n-\treturn 7\n+\treturn 8\n"},
			"return 1\n\t}\n\n\treturn 8", false,
		},
		"after another patch": {
			[]string{
				header + "@@ -8 +8 @@\n-\treturn 7\n+\treturn 8\n",
				header + "@@ -8 +8 @@\n-\treturn 8\n+\treturn 9\n",
			},
			"return 9",
			false,
		},
		"a part of a line": {
			[]string{header + "@@ -8 +8 @@\n-return 7\n+return 8\n"},
			"shop.go has changed; these lines stand in it 0 times",
			true,
		},
		"lines that have changed": {
			[]string{header + "@@ -8 +8 @@\n-\treturn 6\n+\treturn 8\n"},
			"0.patch does not fit any more: shop.go has changed; these lines stand in it 0 times, want once:\n\treturn 6",
			true,
		},

		"lines that stand twice": {
			[]string{header + "@@ -9 +9 @@\n-}\n+} // end\n"},
			"shop.go has changed; these lines stand in it 2 times",
			true,
		},
		"a file that is gone": {
			[]string{"--- a/cart.go\n+++ b/cart.go\n@@ -8 +8 @@\n-\treturn 6\n+\treturn 8\n"},
			"cart.go: no such file",
			true,
		},
		"a new file that exists": {
			[]string{"--- /dev/null\n+++ b/shop.go\n@@ -0,0 +1 @@\n+package shop\n"},
			"shop.go exists, and the patch creates it",
			true,
		},
		"no patch": {[]string{"return 8\n"}, "0.patch changes nothing", true},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			write := func(name, text string) string {
				file := filepath.Join(dir, name)
				if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
					t.Fatal(err)
				}
				return file
			}
			write("shop.go", source)

			var patches []string
			for i, text := range tt.patches {
				patches = append(patches, write(string(rune('0'+i))+".patch", text))
			}

			patched, err := apply(dir, patches)
			got := patched["shop.go"]
			if err != nil {
				got = err.Error()
			}
			if (err != nil) != tt.fails || !strings.Contains(got, tt.want) {
				t.Errorf("got %q and the error %v, want %q", got, err, tt.want)
			}
		})
	}
}
