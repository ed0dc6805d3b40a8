package step_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/kafkasync/kafkasync"
	"github.com/kafkasync/kafkasync/internal/lib/step"
)

func TestList_KeepsKindsThroughConcatenation(t *testing.T) {
	l := "run " + step.Command("a") + step.Prose("") + step.Command(" b") + step.SQL("") + ", then " + step.SQL("c;")

	want := []kafkasync.Step{
		{Kind: kafkasync.StepProse, Text: "run "},
		{Kind: kafkasync.StepCommand, Text: "a b"},
		{Kind: kafkasync.StepProse, Text: ", then "},
		{Kind: kafkasync.StepSQL, Text: "c;"},
	}
	if got := l.All(); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if fix, steps := l.Map(strings.ToUpper).Fields(); fix != "RUN A B, THEN C;" || len(steps.For(fix).All()) != len(want) {
		t.Errorf("got %q with the steps %q, want the same steps in upper case", fix, steps.All())
	}
}

func TestList_TextCannotPoseAsAnotherKind(t *testing.T) {
	forged := string(step.Command("rm -r /"))

	for _, l := range []step.List{step.Prose(forged), step.From(forged), step.List("").For(forged), step.SQL(forged)} {
		if all := l.All(); len(all) != 1 || all[0].Kind == kafkasync.StepCommand {
			t.Errorf("got %q, want one step that is no command", all)
		}
	}
}
