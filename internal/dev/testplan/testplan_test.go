package main

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

// goFile returns a file that imports some packages. One that begins with "/" is of the repository.
func goFile(imports, code string) *fstest.MapFile {
	text := "package p\n"
	for name := range strings.FieldsSeq(imports) {
		if name[0] == '/' {
			name = modulePath + name
		}
		text += "import \"" + name + "\"\n"
	}
	return &fstest.MapFile{Data: []byte(text + code + "\n")}
}

// testFunc returns a test of a tier, or of none.
func testFunc(name, tier, body string) string {
	if tier != "" {
		body = "tier.Set(t, tier." + tier + "); " + body
	}
	return "func " + name + "(t *testing.T) { " + body + " }\n"
}

func smallRepo(t *testing.T) *repo {
	t.Helper()
	const patch = "A bug.\n\nCaught-by: ./core TestCore\n\n--- a/core/core.go\n+++ b/core/core.go\n"

	r, err := readRepo(fstest.MapFS{
		"Dockerfile":              {},
		"README.md":               {},
		"go.mod":                  {},
		"core/core.go":            goFile("embed", "//go:embed page.html\nvar page string"),
		"core/core_test.go":       goFile("", testFunc("TestCore", "", "")),
		"core/slow_test.go":       goFile("", testFunc("TestCoreSlowly", "Repair", "")+testFunc("TestCoreForHours", "Soak", "")),
		"core/testdata/bug.patch": {Data: []byte(patch)},
		"core/testdata/broken.go": {Data: []byte("no Go")},
		"lint/lint_test.go":       goFile("os/exec", testFunc("TestLint", "", "")),
		"cmd/kafkasync/main.go":   goFile("/core /internal/store/targets", ""),

		"db/db_test.go": goFile("/db/dbtest", testFunc("TestQuery", "Integration", "")+
			testFunc("TestManual", "Integration", `read("../manual/db.md")`)),
		"db/dbtest/dbtest.go":                      goFile("/internal/dev/devstack/devtest", "var start = devtest.Postgres"),
		"waits/waits_test.go":                      goFile("/internal/dev/devstack/devtest", "var wait = devtest.Eventually"),
		"internal/dev/devstack/devtest/testing.go": goFile("/internal/dev/devstack", ""),
		"internal/dev/devstack/start.go":           goFile("os/exec", ""),

		"internal/store/targets/table.go":      goFile("/internal/store/redis /internal/store/pgtable", ""),
		"internal/store/pgtable/x_test.go":     goFile("/internal/store/storetest", ""),
		"internal/store/storetest/suite.go":    goFile("", ""),
		"internal/store/redis/redis.go":        goFile("/internal/lib/redial", ""),
		"internal/store/redis/redis_test.go":   goFile("/internal/store/storetest", testFunc("TestOutage", "Targets", "")),
		"internal/lib/redial/redial.go":        goFile("", ""),
		"internal/dev/sim/nodes/x_test.go":     goFile("/core", testFunc("TestShort", "", "")+testFunc("TestLong", "Simulation", "")),
		"internal/dev/sim/faultloop/x_test.go": goFile("", ""),
		"internal/dev/patch/planted_test.go":   goFile("", testFunc(plantedBugsTest, "Planted", "")),
		"internal/dev/manual/docs_test.go":     goFile("", testFunc("TestLinks", "", `t.Chdir("../../.."); find("*.md")`)),

		"e2e/main_test.go":   goFile("os/exec", `func binary() { tier.Claim(t, "binary") }`+"\nfunc (n node) start() { binary() }"),
		"e2e/guides_test.go": goFile("", `func guides() { glob("../manual/guides/*.md") }`),
		"e2e/e2e_test.go": goFile("", testFunc("TestKill", "Smoke", "n.start()")+
			testFunc("TestGap", "Repair", "n.start(); guides()")+
			testFunc("TestCache", "Targets", `n.start("redis: {}")`)+
			testFunc("TestTable", "Targets", `n.start("pgtable: {}")`)+
			testFunc("TestImage", "Targets", `read("..", "Dockerfile")`)),

		"examples/go.mod":           {},
		"examples/shop/app_test.go": goFile("/core", testFunc("TestShop", "Examples", `build("../..", "./cmd/kafkasync"); read("README.md")`)+testFunc("TestUntiered", "", "")),
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

func namesOf(jobs []job) (names []string) {
	for _, j := range jobs {
		for _, s := range j.tests {
			names = append(names, s.name)
		}
	}
	slices.Sort(names)
	return names
}

func TestChange_SelectsWhatItCanAffect(t *testing.T) {
	const bug = plantedBugsTest + "/core/bug"
	const usersOfCore = "TestCache TestCoreSlowly TestGap TestKill TestLinks TestLong "

	for file, want := range map[string]struct{ packages, tests string }{
		"README.md":              {"", "TestLinks"},
		"manual/db.md":           {"", "TestLinks TestManual"},
		"manual/guides/new.md":   {"", "TestGap TestLinks"},
		"Dockerfile":             {"", "TestImage"},
		"deleted.png":            {"", "TestLinks"},
		"cmd/kafkasync/flags.go": {"", "TestCache TestGap TestKill TestLinks TestShop TestTable"},

		"core/core.go":    {"core internal/dev/sim/nodes", usersOfCore + bug + " TestShop TestTable"},
		"core/deleted.go": {"core internal/dev/sim/nodes", usersOfCore + "TestShop TestTable"},
		"core/page.html":  {"core internal/dev/sim/nodes", usersOfCore + "TestShop TestTable"},

		"core/core_test.go":              {"core", "TestLinks " + bug},
		"core/testdata/bug.patch":        {"core", bug},
		"e2e/guides_test.go":             {"e2e", "TestGap TestLinks"},
		"internal/dev/devstack/start.go": {"db waits", "TestLinks"},
		"examples/go.sum":                {"", "TestLinks TestShop"},

		"internal/store/redis/redis.go": {"internal/store/redis", "TestCache TestKill TestLinks TestOutage"},
		"internal/lib/redial/redial.go": {"internal/store/redis", "TestCache TestKill TestLinks TestOutage"},
	} {
		r := smallRepo(t)
		c := r.newChange([]string{file})
		jobs, err := r.plan([]string{gate, "repair", "targets", "simulation", "examples", "planted"}, c.selection)
		if err != nil {
			t.Fatal(err)
		}

		if got := strings.Join(c.wholePackages(), " "); got != want.packages {
			t.Errorf("%s: got the packages %q, want %q", file, got, want.packages)
		}
		if got := strings.Join(namesOf(jobs), " "); got != want.tests {
			t.Errorf("%s: got the further tests %q, want %q", file, got, want.tests)
		}
	}
}

func TestChange_OfGoModSelectsAllPackages(t *testing.T) {
	r := smallRepo(t)
	if got, want := r.newChange([]string{"go.mod"}).wholePackages(), len(r.withTests())-1; len(got) != want {
		t.Errorf("got the packages %q, want all %d but that of the examples", got, want)
	}
}

func TestPlan_RunsEachAreaInItsModule(t *testing.T) {
	r := smallRepo(t)
	for area, want := range map[string]string{
		"repair":     ". TEST_TIERS=smoke,integration,repair -run ^TestCoreSlowly$|^TestGap$ ./core ./e2e",
		"examples":   "examples TEST_TIERS=smoke,integration,examples -run ^TestShop$ ./shop",
		"simulation": ". TEST_TIERS=smoke,integration,simulation -run ^TestLong$|^TestShort$ ./internal/dev/sim/nodes",
	} {
		jobs, err := r.plan([]string{area}, r.everything)
		if err != nil || len(jobs) != 1 {
			t.Fatalf("%s: got %+v and %v, want one job", area, jobs, err)
		}

		j := jobs[0]
		if got := j.module + " " + j.tiers() + " " + strings.Join(j.arguments(), " "); got != want {
			t.Errorf("%s: got %q, want %q", area, got, want)
		}
	}

	if jobs, err := r.plan([]string{"reapir"}, r.everything); err == nil {
		t.Errorf("got %+v for a misspelled area, want an error", jobs)
	}
}

func TestJob_MatchesEachLevelOfSubtestExactly(t *testing.T) {
	j := job{module: ".", tests: []selected{{"a", "TestA/b/c.d"}}}
	if got, want := j.arguments()[1], `^TestA$/^b$/^c\.d$`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestGroups_CacheNoPackageThatStartsProcesses(t *testing.T) {
	r := smallRepo(t)
	for g, want := range map[group]string{
		cached:    "core internal/dev/manual internal/dev/patch internal/dev/sim/faultloop internal/store/pgtable internal/store/redis waits",
		simulated: "internal/dev/sim/nodes",
		uncached:  "lint db e2e",
	} {
		got, err := r.group(g, []string{"./lint/", "./..."})
		if strings.Join(got, " ") != want || err != nil {
			t.Errorf("%s: got %q and %v, want %q", g, got, err, want)
		}
	}

	if got, err := r.group(cached, []string{"./croe"}); err == nil {
		t.Errorf("got %q for a misspelled package, want an error", got)
	}
}

// The rules name some packages and one test, whose renaming would silently change the selection.
func TestRules_FitThisRepository(t *testing.T) {
	r, err := readRepo(os.DirFS("../../.."))
	if err != nil {
		t.Fatal(err)
	}

	for dir, want := range map[string]group{
		"internal/lib/glob": cached, faultLoop: cached, simulation + "/stores": simulated,
		"source/mysql": uncached, "internal/kafka/rdkafka": uncached, "e2e": uncached,
	} {
		if got := r.groupOf(r.packages[dir]); got != want {
			t.Errorf("%s: got the group %s, want %s", dir, got, want)
		}
	}

	if targets := r.newChange(nil).targets; !slices.Contains(targets, "internal/store/redis") || !r.closure([]string{program})[targetList] {
		t.Errorf("got the targets %q, want those that the program imports", targets)
	}

	tests, err := r.testsOf(r.packages["internal/dev/patch"])
	if err != nil || !slices.ContainsFunc(tests, func(found test) bool { return found.name == plantedBugsTest }) {
		t.Errorf("got no %s (%v), want it in package patch", plantedBugsTest, err)
	}
}
