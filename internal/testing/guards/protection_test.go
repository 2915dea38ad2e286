package guards

// protectionGuards keep new files and copies as protected as their sources.
var protectionGuards = []guard{
	{
		name:        "a new object inherits the encryption of its source",
		file:        "internal/store/remote/encryption.go",
		snippet:     "if b.inheritsEncryption(loc) {",
		replacement: "if false {",
		test:        "TestCopy_KeepsEncryptionAndTags",
		pkg:         "internal/store",
	},
	{
		name:        "nothing is written while the key of its source is unknown",
		file:        "internal/store/protection.go",
		snippet:     "if m.isCopy || !isAbsent {",
		replacement: "if m.isCopy || (!isAbsent && err == nil) {",
		test:        "TestCreate_InheritsEncryption",
	},
	{
		name:        "outputs get the key of the newest input",
		file:        "internal/engine/protection.go",
		snippet:     "cmp.Compare(b.SequenceNumber, a.SequenceNumber)",
		replacement: "cmp.Compare(a.SequenceNumber, b.SequenceNumber)",
		test:        "TestProtection_OutputGetsTheNewestKey",
		pkg:         "internal/step/compact",
	},
	{
		name:        "a new local file gets the mode of the table",
		file:        "internal/store/local/access.go",
		snippet:     "return copyAccess(file, model)",
		replacement: "return file.Chmod(defaultMode | model.Mode())",
		test:        "TestLocalCreate_InheritsModeRegardlessOfUmask",
		pkg:         "internal/store",
	},
	{
		name:        "a retention rule does not rule out the trash",
		file:        "internal/trash/probe.go",
		snippet:     "t.isProbed = err == nil || t.isRetaining",
		replacement: "t.isProbed = err == nil",
		test:        "TestProbe_RetentionRulePermitsTheTrash",
	},
	{
		name:        "files are kept if the store denies all writes",
		file:        "internal/trash/probe.go",
		snippet:     "storage.WriteFile(control, nil); err == nil {",
		replacement: "storage.WriteFile(control, nil); err == nil || true {",
		test:        "TestProbe_PolicyThatRequiresAHeaderKeepsFiles",
	},
	{
		name:        "a copy that is about to be purged does not replace a new one",
		file:        "internal/trash/trash.go",
		snippet:     " || time.Until(f.Due) < gracePeriod/2",
		replacement: "",
		test:        "TestMove_CopiesRetainedFileOnlyOnce",
	},
	{
		name:        "a probe purges only its own trash",
		file:        "internal/trash/scratch.go",
		snippet:     `subdir: "/" + name`,
		replacement: `subdir: name[:0]`,
		test:        "TestDoctor_ProbesTheTrash",
		pkg:         "cmd/compactor",
	},
	{
		name:        "only the versions of a probe are deleted",
		file:        "internal/store/probe.go",
		snippet:     "!strings.HasPrefix(path.Base(dir), ProbePrefix)",
		replacement: `!strings.HasPrefix(path.Base(dir), "")`,
		test:        "TestDeleteProbeVersions_RejectsOtherDirectories",
	},
	{
		name: "a refused key is omitted only if it is the bucket's default",
		file: "internal/store/s3/protection.go",
		snippet: `	if bucketDefault == loc.Encryption {
		return send("", nil)
	}
	// The refusal`,
		replacement: `	if true {
		return send("", nil)
	}
	// The refusal`,
		test: "TestRemoteSigning_OtherKeyIsNeverDropped",
		pkg:  "cmd/compactor",
	},
	{
		name:        "the trash relies on no version that a lifecycle rule ends early",
		file:        "internal/trash/trash.go",
		snippet:     `t.isVersioned = t.versionObstacle == ""`,
		replacement: "t.isVersioned = true",
		test:        "TestTrash_ReliesOnVersionsOnlyForTheGracePeriod",
		pkg:         "cmd/compactor",
	},
	{
		name:        "an output is encrypted if any input is",
		file:        "internal/engine/groupwriter.go",
		snippet:     ".MergedFrom(w.encryption)",
		replacement: ".MergedFrom(newInputs(w.tbl, nil))",
		test:        "TestProtection_OutputIsEncryptedIfAnyInputIs",
		pkg:         "internal/step/compact",
	},
	{
		name:        "no part of an upload has rows that need another key",
		file:        "internal/store/remote/write.go",
		snippet:     "} else if d.backend.inheritsEncryption(d.loc) {",
		replacement: "} else if false {",
		test:        "TestInputs_NoRowIsSentWithLessProtection",
		pkg:         "internal/store",
	},
}
