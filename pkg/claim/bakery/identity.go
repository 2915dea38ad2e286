package bakery

import (
	"fmt"

	"github.com/dustin/go-humanize/english"
)

// checkIdentity returns a finding and true if a different database among members has the same mesh, node number and
// node name as m. That happens when replication or a restored backup copies the table bakery.self. It is an error,
// because writers on those databases do not exclude each other. members must include m.
func (m *member) checkIdentity(members []*member) (Finding, bool) {
	var names []string
	isCopied := false
	for _, other := range members {
		hasSameIdentity := m.joined && other.joined && other.mesh == m.mesh && other.id == m.id && other.memberName == m.memberName
		if hasSameIdentity {
			names = append(names, other.Name)
			isCopied = isCopied || other.database != m.database
		}
	}
	if !isCopied {
		return Finding{}, false
	}

	return Finding{
		Severity: Error, Code: "same_identity", Node: m.Name,
		Text: fmt.Sprintf("nodes %s are different databases that each identify as node %s, so their claims do not exclude each other; "+
			"replication such as Spock's, or a restore, has copied the bakery", english.WordSeries(names, "and"), m.memberName),
		Remedy: "stop the writers, let that replication catch up, run compactor claim uninstall --force on every node, and install again; " +
			"see docs/guides/bakery.md#next-to-spock",
	}, true
}
