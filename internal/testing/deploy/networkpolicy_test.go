package deploy

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// allowsEgress reports whether the NetworkPolicy among objects has a rule for an address and port.
func allowsEgress(objects []runtime.Object, address string) bool {
	target := netip.MustParseAddrPort(address)
	matchesPort := func(p networkingv1.NetworkPolicyPort) bool { return p.Port.IntValue() == int(target.Port()) }
	matchesPeer := func(p networkingv1.NetworkPolicyPeer) bool {
		return netip.MustParsePrefix(p.IPBlock.CIDR).Contains(target.Addr())
	}

	for _, rule := range ofType[*networkingv1.NetworkPolicy](objects)[0].Spec.Egress {
		portAllowed := len(rule.Ports) == 0 || slices.ContainsFunc(rule.Ports, matchesPort)
		peerAllowed := len(rule.To) == 0 || slices.ContainsFunc(rule.To, matchesPeer)
		if portAllowed && peerAllowed {
			return true
		}
	}
	return false
}

func TestNetworkPolicy_AllowsWorkloadIdentity(t *testing.T) {
	rendered, err := render(t, "lake", requiredValues)
	require.NoError(t, err)
	plain := decodeObjects(t, readFile(t, "configs/kubernetes/networkpolicy.yaml"))

	for address, want := range map[string]bool{
		"192.0.2.1:443":       true, // IRSA and AKS exchange tokens over HTTPS.
		"169.254.170.23:80":   true,
		"[fd00:ec2::23]:80":   true,
		"169.254.169.254:80":  true,
		"169.254.169.252:988": true,
		"192.0.2.1:80":        false,
	} {
		require.Equal(t, want, allowsEgress(rendered, address), "chart: %s", address)
		require.Equal(t, want, allowsEgress(plain, address), "manifest: %s", address)
	}
}

func TestNetworkPolicy_CustomRules(t *testing.T) {
	all, err := render(t, "lake", requiredValues+"networkPolicy: {workloadIdentity: false, extraEgress: [{ports: [{port: 15002}]}]}")
	require.NoError(t, err)
	require.False(t, allowsEgress(all, "169.254.169.254:80"))
	require.True(t, allowsEgress(all, "192.0.2.1:15002"))
}

func TestNetworkPolicy_GuideAllowsDefaultServices(t *testing.T) {
	all, err := render(t, "compactor", guideValues(t, "reference/schedulers.md"))
	require.NoError(t, err)
	for _, port := range []string{"443", "5432", "8181", "9000", "9083", "9091"} {
		require.True(t, allowsEgress(all, "192.0.2.1:"+port), port)
	}
}
