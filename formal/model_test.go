//go:build model

package formal

import "testing"

// TestModel checks every configuration not tagged [long], and logs the size of each search.
func TestModel(t *testing.T) { searchAll(t, false) }

// TestLargeModels checks the configurations tagged [long].
func TestLargeModels(t *testing.T) { searchAll(t, true) }

func searchAll(t *testing.T, long bool) {
	for _, c := range loadConfigurations(t) {
		if long != (c.Tag == "long") {
			continue
		}
		t.Run(c.Name, func(t *testing.T) {
			t.Parallel()
			verifierDirs := map[string]string{}
			for _, e := range c.Expectations {
				result := search(t, c, e.Property, verifierDirs)
				t.Logf("| %s | %s | %s | %s | %.0f | %d | %.1f |", c.Name, e.Property, e.Want, result.Verdict, result.States, result.Depth, result.Seconds)
				if result.Verdict != e.Want {
					t.Errorf("%s %s: got %s%s, want %s", c.Name, e.Property, result.Verdict, result.Problem, e.Want)
				}
			}
		})
	}
}
