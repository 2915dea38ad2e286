package inspect

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// WriteText writes a human-readable report with bar charts.
func (h Health) WriteText(w io.Writer, o TextOptions) error {
	p := &textLayout{opts: o}
	p.addLine("location", "%s (format version %d)", h.Location, h.FormatVersion)
	h.writeStorage(p)
	d := h.Data
	p.addLine("data", "%s, %s, %s", textfmt.Count(d.Files, "file"), textfmt.Bytes(d.Bytes), textfmt.Count(d.Rows, "row"))
	p.addLine("small", "%s, %s (below %s); %s oversized", textfmt.Count(d.SmallFiles, "file"), textfmt.Bytes(d.SmallBytes), textfmt.Bytes(h.MinFileSize), humanize.Comma(d.LargeFiles))
	if d.MediumFiles > 0 {
		p.addLine("  medium", "%s of them, which compaction leaves because merging would gain too little", humanize.Comma(d.MediumFiles))
	}
	h.writeSizeHistogram(p)
	h.writePartitions(p)
	p.addLine("deletes", "%s", h.Deletes.describe())
	if d := h.Deletes; d.DanglingFiles > 0 {
		p.addLine("  dangling", "%s of them, with %s for no live data file; compaction removes them", humanize.Comma(d.DanglingFiles), textfmt.Count(d.DanglingRecords, "record"))
	}
	if h.Erasure != nil {
		h.Erasure.write(p)
	}
	h.writeSnapshots(p)

	m := h.Manifests
	p.addLine("manifests", "%d (%d for delete files), %s, %d small", m.Count, m.DeleteCount, textfmt.Bytes(m.Bytes), m.Small)
	for _, d := range m.Worst {
		p.addLine("  corrupt", "%s: %s", d.Manifest, d.Reason)
		p.rows[len(p.rows)-1].style = styleWarn
	}

	metadataSize := "size unknown"
	if h.Metadata.Bytes > 0 {
		metadataSize = textfmt.Bytes(h.Metadata.Bytes)
	}
	p.addLine("metadata.json", "%s, %s", metadataSize, textfmt.Count(h.Metadata.Previous, "previous version"))

	p.addLine("sort order", "%s", h.Sort.describe(d.Files))
	if h.Sort.SampledFiles > 0 {
		p.addLine("overlap", "measured in %d of %d files; raise --memory for more", h.Sort.SampledFiles, h.Data.Files)
	}
	for _, overlap := range h.Sort.Overlap {
		p.addLine("overlap", "%s", overlap)
		for _, part := range overlap.Deepest {
			if part.Max > 1 {
				p.addLine("  "+part.Name, "mean %.1f, max %d (%s)", part.Mean, part.Max, textfmt.Count(part.Files, "file"))
			}
		}
	}

	if h.ScanCost > 0 {
		p.addLine("scan cost", "an estimated %.1f times that of a freshly written table", h.ScanCost)
	}
	c := h.Compaction
	p.addLine("if compacted", "files: %s -> ~%s; %s rewritten", humanize.Comma(c.FilesBefore), c.After(), textfmt.Bytes(c.Bytes))
	if h.Orphans != nil {
		p.addLine("orphan files", "%s", h.Orphans.describe())
	}

	h.writeSteps(p)
	for _, note := range h.Notes {
		if !slices.ContainsFunc(h.Steps, func(v StepPrediction) bool { return strings.Contains(v.Reason, note) || slices.Contains(v.Notes, note) }) {
			p.addLine("note", "%s", note)
		}
	}
	p.addLine("integrity", "not checked; use compactor check")
	return p.write(w, h.Title())
}

// ScanCostText formats ScanCost for an overview.
func (h Health) ScanCostText() string {
	if h.ScanCost == 0 {
		return "-"
	}
	return fmt.Sprintf("~%.1fx", h.ScanCost)
}

// After formats FilesAfter. A plus sign marks a lower bound.
func (c CompactionEstimate) After() string {
	if c.Repartitions {
		return humanize.Comma(c.FilesAfter) + "+"
	}
	return humanize.Comma(c.FilesAfter)
}

func (h Health) writeStorage(p *textLayout) {
	s := h.Storage
	p.addLine("storage", "%s: %s live, %s retained, %s reclaimable", textfmt.Bytes(s.Total()), textfmt.Bytes(s.Live), textfmt.Bytes(s.Retained), textfmt.Bytes(s.Reclaimable))
	for _, holder := range s.Holders[:min(len(s.Holders), maxListed)] {
		p.addLine("  "+holder.Label(), "%s, %s", textfmt.Bytes(holder.Bytes), holder.Until())
	}
	if s.Reclaimable > 0 {
		p.addLine("  reclaimable", "%s, %s", textfmt.Bytes(s.Reclaimable), h.ReclaimedBy())
	}
	if s.Reason != "" {
		p.addLine("  incomplete", "%s", s.Reason)
	}
	if s.Omitted != "" {
		p.addLine("  not counted", "%s", s.Omitted)
	}
}

// ReclaimedBy names the commands that free the reclaimable bytes.
func (h Health) ReclaimedBy() string {
	switch h.ExpirableBytes() {
	case h.Storage.Reclaimable:
		return "with compactor expire"
	case 0:
		return "with compactor orphans"
	default:
		return "with compactor expire and compactor orphans"
	}
}

// Label names the holder.
func (h Holder) Label() string {
	if h.Kind == heldBySetting {
		return h.Name
	}
	return strings.TrimSpace(strings.ReplaceAll(h.Kind, "-", " ") + " " + h.Name)
}

// Until says when the holder releases its files.
func (h Holder) Until() string {
	switch h.Kind {
	case heldByRetention:
		return "until its snapshots can expire (expire.older_than, expire.retain_last)"
	case heldByStream:
		return "while a streaming writer may need its snapshots (expire.harmless_summary_keys, expire.stream_max_age)"
	case heldByTrash:
		return "until expiration or orphan removal purges it (orphans.grace_period)"
	case heldBySetting:
		return "because expiration deletes no files; see compactor config show"
	case heldByCheck:
		return "because expiration would stop or keep the files; see compactor expire --dry-run"
	case heldAsMetadata:
		return "until commits replace its metadata.json files (write.metadata.previous-versions-max)"
	case heldAsOrphans:
		return "until orphan removal may remove them (orphans.older_than)"
	case heldByDropped:
		return "until the policy gives them up (orphans.trash_dropped_tables)"
	case heldAsOther:
		return "because the files may belong to something else; see compactor orphans --dry-run"
	case heldOutside:
		return "because expiration keeps files outside the table's directories (expire.locations)"
	default:
		return "as long as this or another branch or tag has the files"
	}
}

func (h Health) writeSteps(p *textLayout) {
	for _, v := range h.Steps {
		due := "nothing to do"
		rowStyle := styleDim
		switch {
		case v.Due:
			due = "due"
			rowStyle = styleWarn
		case v.Fails:
			due = "would fail"
			rowStyle = styleWarn
		case v.Postponed != "":
			due = "postponed"
			rowStyle = styleWarn
		case v.NeglectedFiles > 0:
			due = "blocked"
			rowStyle = styleWarn
		}
		if v.Disabled || v.Unknown { // The reason already states the verdict.
			p.addLine(v.Step, "%s", v.Reason)
		} else {
			p.addLine(v.Step, "%s: %s", due, v.Reason)
		}
		p.rows[len(p.rows)-1].style = rowStyle
		if v.HasOtherWait() {
			p.addLine("  postponed", "%s", v.Postponed)
		}
		for _, note := range v.Notes {
			p.addLine("  note", "%s", note)
		}
	}
}

// HasOtherWait reports whether work is postponed for another reason than Reason.
func (p StepPrediction) HasOtherWait() bool { return !strings.Contains(p.Reason, p.Postponed) }

// Waits returns the distinct reasons for which steps are postponed.
func (h Health) Waits() (reasons []string) {
	for _, v := range h.Steps {
		if v.Postponed != "" && !slices.Contains(reasons, v.Postponed) {
			reasons = append(reasons, v.Postponed)
		}
	}
	return reasons
}

func (d Deletes) describe() string {
	if d.PositionFiles+d.Vectors+d.EqualityFiles == 0 {
		return "none"
	}

	files := fmt.Sprintf("%s, %s, %s", textfmt.Count(d.PositionFiles, "position delete file"),
		textfmt.Count(d.Vectors, "deletion vector"), textfmt.Count(d.EqualityFiles, "equality delete file"))
	if d.EqualityFiles == 0 {
		return fmt.Sprintf("%s; %s, %s", files, textfmt.Count(d.Rows, "row"), d.percentage())
	}
	return fmt.Sprintf("%s; %s by position and %s, %s if each record deletes one row",
		files, textfmt.Count(d.Rows, "row"), textfmt.Count(d.EqualityRecords, "equality record"), d.percentage())
}

// percentage formats the ratio of deleted rows. A tilde marks an estimate.
func (d Deletes) percentage() string {
	if d.EqualityFiles == 0 {
		return fmt.Sprintf("%.1f %%", 100*d.Ratio)
	}
	return fmt.Sprintf("~%.1f %%", 100*d.EstimatedRatio)
}

func (h Health) writeSizeHistogram(p *textLayout) {
	largest := chartMaxima(h)["sizes"]
	for _, b := range h.Sizes {
		if b.Files == 0 {
			continue
		}
		r := p.addBar("  "+b.label(), b.Files, largest, fmt.Sprintf("%s, %s", textfmt.Count(b.Files, "file"), textfmt.Bytes(b.Bytes)), humanize.Comma(b.Files))
		r.style = styleGood
		if b.To != 0 && b.To <= h.MinFileSize {
			r.style = styleWarn
		}
	}
}

func (b SizeBucket) label() string {
	if b.To == 0 {
		return ">= " + textfmt.Bytes(b.From)
	}
	return "< " + textfmt.Bytes(b.To)
}

func (h Health) writePartitions(p *textLayout) {
	text := humanize.Comma(int64(h.Partitions.Count))
	if h.Partitions.UnattributedFiles > 0 {
		text = fmt.Sprintf("more than %s; the remaining partitions hold %s", text, textfmt.Count(h.Partitions.UnattributedFiles, "file"))
	}
	p.addLine("partitions", "%s", text)
	for _, partition := range h.Partitions.Worst {
		if partition.Name == "" || (partition.SmallFiles == 0 && partition.ScanCost < 1.1) {
			continue
		}
		p.addLine("  "+partition.Name, "%s, %s; %s small; estimated scan cost %.1f",
			textfmt.Count(partition.Files, "file"), textfmt.Bytes(partition.Bytes), humanize.Comma(partition.SmallFiles), partition.ScanCost)
	}
}

func (h Health) writeSnapshots(p *textLayout) {
	s := h.Snapshots
	var ages []string
	for i, a := range s.Ages {
		if a.Snapshots > 0 {
			ages = append(ages, fmt.Sprintf("%s: %d", s.AgeLabel(i), a.Snapshots))
		}
	}

	text := humanize.Comma(int64(s.Count))
	if len(ages) > 0 {
		text += " (" + strings.Join(ages, ", ") + ")"
	}
	if s.Oldest != nil {
		text += "; oldest " + s.Oldest.Format(time.RFC3339)
	}
	p.addLine("snapshots", "%s", text)
	for _, r := range s.Refs {
		text := fmt.Sprintf("%s at snapshot %d", r.Type, r.SnapshotID)
		if r.At != nil {
			text += ", " + r.At.Format(time.RFC3339)
		}
		p.addLine("  "+r.Name, "%s", text)
	}
	if s.WrittenBytes > 0 {
		ratio := float64(s.RewrittenBytes) / float64(s.WrittenBytes)
		p.addLine("write amplification", "%.1f: %s written, %s rewritten", ratio, textfmt.Bytes(s.WrittenBytes), textfmt.Bytes(s.RewrittenBytes))
	}
}

// AgeLabel returns the range of ages in the bucket with the given index.
func (s Snapshots) AgeLabel(i int) string {
	switch {
	case i == 0:
		return "under " + s.Ages[i].Under
	case s.Ages[i].Under == "":
		return "over " + s.Ages[i-1].Under
	default:
		return s.Ages[i-1].Under + " to " + s.Ages[i].Under
	}
}

func (s Sort) describe(files int64) string {
	if s.OrderID == 0 {
		return "none"
	}
	return fmt.Sprintf("%s (order %d); %s of %s sorted", s.Order, s.OrderID, humanize.Comma(s.SortedFiles), textfmt.Count(files, "file"))
}

// describe formats the estimate, or the reason why there is none.
func (o *Orphans) describe() string {
	if o.Reason != "" {
		return "unknown: " + o.Reason
	}
	return fmt.Sprintf("%s (%s) older than %s, %s more recent", textfmt.Count(o.Files, "file"), textfmt.Bytes(o.Bytes), o.Age, humanize.Comma(int64(o.Recent)))
}

// Summary names a step that is due, is postponed or would fail, and a compaction that is disabled or neglects files.
// It returns "" for any other step.
func (p StepPrediction) Summary() string {
	switch {
	case p.Postponed != "":
		return p.Step + " postponed"
	case p.Fails:
		return p.Step + " fails"
	case p.Disabled && p.Step == result.StepCompact:
		return p.Step + " disabled"
	case p.NeglectedFiles > 0:
		return p.Step + " blocked"
	case p.Due:
		return p.Step
	default:
		return ""
	}
}

// dueSteps lists the summaries of the steps.
func (h Health) dueSteps() string {
	if h.Disabled {
		return "disabled"
	}
	var due []string
	for _, v := range h.Steps {
		if summary := v.Summary(); summary != "" {
			due = append(due, summary)
		}
	}
	return cmp.Or(strings.Join(due, ", "), "-")
}
