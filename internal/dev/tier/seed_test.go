package tier

import "testing"

func TestSeed_IsFixedOnlyInGate(t *testing.T) {
	const fresh = 0

	for name, tt := range map[string]struct {
		tier     Tier
		variable string
		want     uint64
	}{
		"no tier":              {"", "", gateSeed},
		"the gate":             {Integration, "", gateSeed},
		"the gate, exploring":  {Smoke, "fresh", fresh},
		"the gate, repeating":  {Smoke, "7", 7},
		"slow tests":           {Migrations, "", fresh},
		"a long run, repeated": {Soak, "7", 7},
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(SeedVariable, tt.variable)
			if tt.tier != "" {
				declared.Store(t.Name(), tt.tier)
				defer declared.Delete(t.Name())
			}

			first, second, third := Seed(t), Seed(t), Seed(t)

			switch isFixed := first == second && second == third; {
			case tt.want == fresh && isFixed:
				t.Errorf("got the seed %d three times, want fresh ones", first)
			case tt.want != fresh && (!isFixed || first != tt.want):
				t.Errorf("got the seeds %d, %d and %d, want %d", first, second, third, tt.want)
			}
		})
	}
}
