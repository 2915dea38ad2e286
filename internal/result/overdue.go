package result

import "time"

// Overdue describes rows that a retention policy should have removed long ago. The table is still intact.
type Overdue struct {
	Policy string    `json:"policy"`             // its key, such as "ttl"
	Files  int       `json:"files,omitempty"`    // the data files with such rows, if they are known
	Since  time.Time `json:"due_since,omitzero"` // when the first of the rows became due, if that is known
	Cause  string    `json:"cause"`
	Fix    string    `json:"fix"`
}
