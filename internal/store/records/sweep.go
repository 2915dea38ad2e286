package records

// Sweeps records the progress of compact.apply_deletes_every. Its content is a list of BranchSweeps.
const Sweeps Name = "sweeps.json"

// BranchSweeps describes the sweeps of one branch. A sweep rewrites every data file that has deletes.
type BranchSweeps struct {
	// TableUUID identifies the table. Tables that share a location also share the record.
	TableUUID string `json:"table-uuid"`
	Branch    string `json:"branch"`

	Latest Sweep `json:"latest"`
	// Unfinished is the oldest sweep that has files left, which may be Latest. It is nil once Latest has finished.
	Unfinished *Sweep `json:"unfinished,omitempty"`
}

// Sweep describes the start of a sweep.
type Sweep struct {
	StartedAtMs int64 `json:"started-at-ms"`   // Unix time
	Sequence    int64 `json:"sequence-number"` // of the branch's head
}
