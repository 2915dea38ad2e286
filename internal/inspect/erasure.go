package inspect

// Erasure adds up the periods after which a deleted row should be gone from storage. It describes the table's policy, and
// is no evidence that any row is gone.
type Erasure struct {
	Total   string          `json:"total"` // a duration, such as "24d"
	Periods []ErasurePeriod `json:"periods"`
	// Delays names what can keep a deleted row for longer.
	Delays []string `json:"delays"`
}

// ErasurePeriod is one of the periods that a deleted row goes through.
type ErasurePeriod struct {
	Duration string `json:"duration"`
	Reason   string `json:"reason"` // usually the key of a setting
}
