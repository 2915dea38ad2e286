package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"compactor/internal/inspect"
	"compactor/internal/report/layout"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// inventory describes what a table consists of. Details appear if they explain work that is due, or on request.
type inventory struct {
	inspect.Health

	now       time.Time
	isVerbose bool
}

// maxListedPartitions limits the partitions that explain a compaction, unless the report is verbose.
const maxListedPartitions = 3

func (v inventory) rows() (rows layout.Rows) {
	v.addData(&rows)
	v.addDeletes(&rows)
	v.addHistory(&rows)
	v.addStorage(&rows)
	for _, m := range v.Manifests.Worst {
		rows = append(rows, layout.Row{Label: "manifest", Status: "corrupt", Text: m.Manifest + ": " + m.Reason, Tone: layout.Due})
	}
	if v.isVerbose {
		v.addMetadata(&rows)
	}
	rows.Add("integrity", "not checked; use compactor check")
	return rows
}

func (v inventory) addData(rows *layout.Rows) {
	d := v.Data
	text := textfmt.Count(d.Files, "file") + ", " + textfmt.Bytes(d.Bytes) + ", " + textfmt.Count(d.Rows, "row")
	if v.Partitions.UnattributedFiles > 0 {
		text += ", more than " + textfmt.Count(v.Partitions.Count, "partition")
	} else if len(v.Partitions.Worst) > 0 && v.Partitions.Worst[0].Name != "" {
		text += ", " + textfmt.Count(v.Partitions.Count, "partition")
	}
	rows.Add("data", "%s", text)

	if v.isVerbose {
		rows.Add("  small", "%s, %s (below %s); %s oversized",
			textfmt.Count(d.SmallFiles, "file"), textfmt.Bytes(d.SmallBytes), textfmt.Bytes(v.MinFileSize), humanize.Comma(d.LargeFiles))
	}
	if v.isVerbose && d.MediumFiles > 0 {
		rows.Add("  medium", "%s of them, which compaction leaves because merging would gain too little", humanize.Comma(d.MediumFiles))
	}

	// A chart of a single size, or a list of average partitions, would not show where the work is.
	needsCompaction := slices.ContainsFunc(v.Steps, func(p inspect.StepPrediction) bool { return p.Step == result.StepCompact && stepVerdict(p) != idle })
	sizes := slices.DeleteFunc(slices.Clone(v.Sizes), func(b inspect.SizeBucket) bool { return b.Files == 0 })
	if v.isVerbose || (needsCompaction && len(sizes) > 1) {
		for _, b := range sizes {
			rows.Add("  "+sizeLabel(b), "%s %s, %s", layout.Bar(b.Files, chartMaxima(v.Health)["sizes"]), textfmt.Count(b.Files, "file"), textfmt.Bytes(b.Bytes))
		}
	}
	if v.isVerbose {
		addPartitions(rows, v.Partitions.Worst)
	} else if needsCompaction {
		isAverage := func(p inspect.Partition) bool { return p.SmallFiles*int64(v.Partitions.Count) <= 2*d.SmallFiles }
		worst := slices.DeleteFunc(slices.Clone(v.Partitions.Worst), isAverage)
		addPartitions(rows, worst[:min(len(worst), maxListedPartitions)])
	}
}

func sizeLabel(b inspect.SizeBucket) string {
	if b.To == 0 {
		return ">= " + textfmt.Bytes(b.From)
	}
	return "< " + textfmt.Bytes(b.To)
}

func addPartitions(rows *layout.Rows, worst []inspect.Partition) {
	label := "  worst"
	for _, p := range worst {
		if p.Name != "" && (p.SmallFiles > 0 || p.ScanCost > 1) {
			rows.Add(label, "%s: %s small, %s", p.Name, countOfTotal(int(p.SmallFiles), int(p.Files), "file"), textfmt.Bytes(p.Bytes))
			label = ""
		}
	}
}

func (v inventory) addDeletes(rows *layout.Rows) {
	d := v.Deletes
	files := countClause(", %s", int(d.PositionFiles), "position delete file") + countClause(", %s", int(d.Vectors), "deletion vector") +
		countClause(", %s", int(d.EqualityFiles), "equality delete file")
	switch {
	case d.EqualityFiles > 0:
		rows.Add("deletes", "%s by position and %s (%s if each key deletes one row)%s",
			textfmt.Count(d.Rows, "row"), textfmt.Count(d.EqualityRecords, "key"), deletedPercentage(d), files)
	case files != "":
		rows.Add("deletes", "%s (%s)%s", textfmt.Count(d.Rows, "row"), deletedPercentage(d), files)
	}
	if d.DanglingFiles > 0 {
		rows.Add("  unused", "%s of these files, with %s for no live data file; compaction removes them",
			humanize.Comma(d.DanglingFiles), textfmt.Count(d.DanglingRecords, "record"))
	}

	if e := v.Erasure; e != nil {
		rows.Add("erasure", "%s", describeErasure(*e))
		for _, delay := range e.Delays {
			rows.Add("  longer", "%s", delay)
		}
	}
}

// deletedPercentage formats the ratio of deleted rows. A tilde marks an estimate.
func deletedPercentage(d inspect.Deletes) string {
	if d.EqualityFiles == 0 {
		return fmt.Sprintf("%.1f%%", 100*d.Ratio)
	}
	return fmt.Sprintf("~%.1f%%", 100*d.EstimatedRatio)
}

func describeErasure(e inspect.Erasure) string {
	var terms []string
	for _, p := range e.Periods {
		terms = append(terms, p.Duration+" ("+p.Reason+")")
	}
	return "deleted rows should be gone after " + e.Total + ": " + strings.Join(terms, " + ")
}

func (v inventory) addHistory(rows *layout.Rows) {
	s := v.Snapshots
	text := textfmt.Count(s.Count, "snapshot")
	if s.Count > 1 {
		text += ", the oldest " + textfmt.Age(v.now.Sub(*s.Oldest)) + " old"
	} else if s.Count == 1 {
		text += ", " + textfmt.Age(v.now.Sub(*s.Oldest)) + " old"
	}
	rows.Add("history", "%s", text)
	if !v.isVerbose || s.Count == 0 {
		return
	}

	var ages []string
	for i, a := range s.Ages {
		if a.Snapshots > 0 {
			ages = append(ages, fmt.Sprintf("%s: %d", ageLabel(s, i), a.Snapshots))
		}
	}
	rows.Add("  by age", "%s", strings.Join(ages, ", "))
	for _, r := range s.Refs {
		text := fmt.Sprintf("%s at snapshot %d", r.Name, r.SnapshotID)
		if r.At != nil {
			text += ", " + textfmt.Time(*r.At)
		}
		rows.Add("  "+r.Type, "%s", text)
	}
	if s.WrittenBytes > 0 {
		rows.Add("  written", "%s by writers, and %s by compactions", textfmt.Bytes(s.WrittenBytes), textfmt.Bytes(s.RewrittenBytes))
	}
}

// ageLabel returns the range of ages in the bucket with the given index.
func ageLabel(s inspect.Snapshots, i int) string {
	switch {
	case i == 0:
		return "under " + s.Ages[i].Under
	case s.Ages[i].Under == "":
		return "over " + s.Ages[i-1].Under
	default:
		return s.Ages[i-1].Under + " to " + s.Ages[i].Under
	}
}

func (v inventory) addStorage(rows *layout.Rows) {
	s := v.Storage
	rows.Add("storage", "%s", describeStorage(s.Live, s.Retained, s.Reclaimable))

	// A listing was requested for its details. Otherwise only a holder that rivals the live data needs an explanation.
	showsAll := v.isVerbose || v.Orphans != nil
	for _, holder := range s.Holders[:min(len(s.Holders), maxListLines)] {
		isRoutine := holder.Kind == inspect.HeldByRetention || holder.Kind == inspect.HeldByTrash
		if showsAll || (!isRoutine && 2*holder.Bytes > s.Live) {
			rows.Add("  retained", "%s: %s, %s", holderLabel(holder), textfmt.Bytes(holder.Bytes), heldUntil(holder))
		}
	}
	if showsAll && s.Reclaimable > 0 {
		rows.Add("  reclaimable", "%s, %s", textfmt.Bytes(s.Reclaimable), reclaimedBy(v.Health))
	}
	if showsAll && s.Omitted != "" {
		rows.Add("  not counted", "%s", s.Omitted)
	}

	if o := v.Orphans; o != nil && o.Reason == "" {
		rows.Add("orphans", "%s (%s) older than %s, %s more recent", textfmt.Count(o.Files, "file"), textfmt.Bytes(o.Bytes), o.Age, humanize.Comma(int64(o.Recent)))
	} else if o != nil && o.Limitation != "" {
		rows.Add("orphans", "unknown: %s", o.Reason)
	}
}

func describeStorage(live, retained, reclaimable int64) string {
	return fmt.Sprintf("%s live, %s retained, %s reclaimable", textfmt.Bytes(live), textfmt.Bytes(retained), textfmt.Bytes(reclaimable))
}

// reclaimedBy names the commands that free the reclaimable bytes.
func reclaimedBy(h inspect.Health) string {
	switch h.ExpirableBytes() {
	case h.Storage.Reclaimable:
		return "with compactor expire"
	case 0:
		return "with compactor orphans"
	default:
		return "with compactor expire and compactor orphans"
	}
}

func holderLabel(h inspect.Holder) string {
	if h.Kind == inspect.HeldBySetting {
		return h.Name
	}
	return strings.TrimSpace(strings.ReplaceAll(h.Kind, "-", " ") + " " + h.Name)
}

// heldUntil says when a holder releases its files.
func heldUntil(h inspect.Holder) string {
	switch h.Kind {
	case inspect.HeldByRetention:
		return "until its snapshots can expire (expire.older_than, expire.retain_last)"
	case inspect.HeldByStream:
		return "while a streaming writer may need its snapshots (expire.harmless_summary_keys, expire.stream_max_age)"
	case inspect.HeldByTrash:
		return "until expiration or orphan removal purges it (orphans.grace_period)"
	case inspect.HeldBySetting:
		return "because expiration deletes no files; see compactor config show"
	case inspect.HeldByCheck:
		return "because expiration would stop or keep the files; see compactor expire --dry-run"
	case inspect.HeldAsMetadata:
		return "until commits replace its metadata.json files (write.metadata.previous-versions-max)"
	case inspect.HeldAsOrphans:
		return "until orphan removal may remove them (orphans.older_than)"
	case inspect.HeldByDropped:
		return "until the policy gives them up (orphans.trash_dropped_tables)"
	case inspect.HeldAsOther:
		return "because the files may belong to something else; see compactor orphans --dry-run"
	case inspect.HeldOutside:
		return "because expiration keeps files outside the table's directories (expire.locations)"
	default:
		return "as long as this or another branch or tag has the files"
	}
}

func (v inventory) addMetadata(rows *layout.Rows) {
	rows.Add("location", "%s (format version %d)", v.Location, v.FormatVersion)
	m := v.Manifests
	rows.Add("manifests", "%d (%d for delete files), %s, %d small", m.Count, m.DeleteCount, textfmt.Bytes(m.Bytes), m.Small)
	size := ""
	if v.Metadata.Bytes > 0 {
		size = textfmt.Bytes(v.Metadata.Bytes)
	}
	rows.Add("metadata.json", "%s, %s", cmp.Or(size, "size unknown"), textfmt.Count(v.Metadata.Previous, "previous version"))

	if s := v.Sort; s.OrderID != 0 {
		rows.Add("sort order", "%s (order %d); %s sorted", s.Order, s.OrderID, countOfTotal(int(s.SortedFiles), int(v.Data.Files), "file"))
	}
	if v.Sort.SampledFiles > 0 {
		rows.Add("overlap", "measured in %d of %d files; raise --memory for more", v.Sort.SampledFiles, v.Data.Files)
	}
	for _, overlap := range v.Sort.Overlap {
		rows.Add("overlap", "%s", overlap)
		for _, part := range overlap.Deepest {
			if part.Max > 1 && part.Name != "" {
				rows.Add("  worst", "%s: %.1f on average and %d at most, of %s", part.Name, part.Mean, part.Max, textfmt.Count(part.Files, "file"))
			}
		}
	}

	if v.ScanCost > 0 {
		rows.Add("scan cost", "an estimated %.1f times that of a freshly written table", v.ScanCost)
	}
	c := v.Compaction
	rows.Add("if compacted", "files: %s -> ~%s; %s rewritten", humanize.Comma(c.FilesBefore), filesAfter(c), textfmt.Bytes(c.Bytes))
}

// filesAfter formats the number of data files after a compaction. A plus sign marks a lower bound.
func filesAfter(c inspect.CompactionEstimate) string {
	if c.Repartitions {
		return humanize.Comma(c.FilesAfter) + "+"
	}
	return humanize.Comma(c.FilesAfter)
}
