package config

import "testing"

func TestRedactionClasses_HideValueWhenInDoubt(t *testing.T) {
	classes := redactionClasses{}
	classes.add([]keySpec{
		text("harmless"),
		{name: "without_class"},
		section("first", text("plain_then_secret"), secret("secret_then_plain", kindText)),
		section("second", secret("plain_then_secret", kindText), text("secret_then_plain")),
	})

	for key, want := range map[string]redactionClass{
		"harmless":          classPlain,
		"undeclared":        classSecret,
		"without_class":     classSecret,
		"plain_then_secret": classSecret,
		"secret_then_plain": classSecret,
	} {
		if got := classes.of(key); got != want {
			t.Errorf("%s: got class %d, want %d", key, got, want)
		}
	}
}
