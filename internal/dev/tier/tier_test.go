package tier

import (
	"flag"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"testing"
)

// fakeTest is a test that records how it ended.
type fakeTest struct {
	testing.TB

	name   string
	result string
}

func (f *fakeTest) Name() string { return f.name }

func (f *fakeTest) Skipf(string, ...any) { f.end("skipped") }

func (f *fakeTest) Fatal(args ...any) { f.end("failed: " + fmt.Sprint(args...)) }

func (f *fakeTest) Fatalf(format string, args ...any) { f.Fatal(fmt.Sprintf(format, args...)) }

func (f *fakeTest) end(result string) {
	f.result = result
	runtime.Goexit()
}

// resultOf runs body as a test with the given name.
func resultOf(t *testing.T, name string, body func(testing.TB)) string {
	f := &fakeTest{TB: t, name: name, result: "passed"}
	done := make(chan struct{})
	go func() {
		defer close(done)
		body(f)
	}()

	<-done
	return f.result
}

func setFlag(t *testing.T, name, value string) {
	f := flag.Lookup(name)
	set := func(value string) {
		if err := f.Value.Set(value); err != nil {
			t.Fatal(err)
		}
	}

	before := f.Value.String()
	set(value)
	t.Cleanup(func() { set(before) })
}

func TestSet_SkipsTestUnlessRunSelectsItsTier(t *testing.T) {
	tests := []struct {
		name     string
		list     string
		run      string
		short    bool
		declares Tier
		want     string
	}{
		{name: "plain go test runs the gate", declares: Integration, want: "passed"},
		{name: "plain go test runs no area", declares: Postgres, want: "skipped"},
		{name: "plain go test runs no long tier", declares: Soak, want: "skipped"},
		{name: "named", run: "^(TestOther|TestThing)$", declares: Soak, want: "passed"},
		{name: "only matched", run: "Test", declares: Soak, want: "skipped"},
		{name: "named but not selected", list: "smoke", run: "TestThing", declares: Soak, want: "skipped"},
		{name: "short", short: true, declares: Smoke, want: "skipped"},
		{name: "selected", list: "smoke,kafka", declares: Kafka, want: "passed"},
		{name: "not selected", list: "smoke", declares: Integration, want: "skipped"},
		{name: "misspelled", list: "smoke,postgre", declares: Smoke, want: "failed"},
		{name: "space", list: "smoke, kafka", declares: Smoke, want: "failed"},
		{name: "trailing comma", list: "smoke,", declares: Smoke, want: "failed"},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Setenv(Variable, tt.list)
			setFlag(t, "test.run", tt.run)
			setFlag(t, "test.short", strconv.FormatBool(tt.short))

			got := resultOf(t, "TestThing", func(t testing.TB) { Set(t, tt.declares) })

			if !strings.HasPrefix(got, tt.want) {
				t.Errorf("got %q, want %s", got, tt.want)
			}
		})
	}
}

func TestClaim_RefusesWhatGateDoesNotList(t *testing.T) {
	tests := []struct {
		declares Tier
		want     string
	}{
		{"", "must declare a tier"},
		{Smoke, `the gate refuses "kafka"`},
		{Integration, `the gate refuses "kafka"`},
		{Kafka, "passed"},
		{Soak, "passed"},
	}

	for _, tt := range tests {
		t.Run(string(tt.declares), func(t *testing.T) {
			t.Setenv(Variable, string(tt.declares))
			setFlag(t, "test.short", "false")
			if tt.declares != "" {
				resultOf(t, "TestThing", func(t testing.TB) { Set(t, tt.declares) })
			}

			got := resultOf(t, "TestThing/a/subtest", func(t testing.TB) { Claim(t, "kafka") })

			if !strings.Contains(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
		})
	}
}
