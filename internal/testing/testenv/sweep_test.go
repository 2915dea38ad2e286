package testenv

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPairwise_CoversEveryPair(t *testing.T) {
	t.Setenv("SWEEP_PRODUCT", "")
	var cases []string
	for n := range 1000 {
		cases = append(cases, fmt.Sprintf("%03d", n))
	}
	chosen := Pairwise(cases, func(c string) []string { return strings.Split(c, "") })
	require.Less(t, len(chosen), 150)

	pairs := map[string]bool{}
	for _, c := range chosen {
		for omitted := range c {
			pairs[c[:omitted]+"_"+c[omitted+1:]] = true
		}
	}
	require.Len(t, pairs, 300)
}
