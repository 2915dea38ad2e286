package distributed

import (
	"github.com/apache/iceberg-go/table"

	"compactor/internal/planner"
)

// The tests of file lists forge the lists of real tasks, and steptest imports this package.

type FileLists = fileLists

var (
	OpenFileLists  = openFileLists
	WriteFileLists = writeFileLists
	EncodeFileList = encodeFileList
	SkippedFiles   = skippedFiles
)

func (l fileLists) Path(t Task) string { return l.path(t) }

func (l fileLists) Read(planned *table.Table, t Task) (planner.Group, error) {
	return l.read(planned, t)
}

func (l fileLists) Write(t Task, list []byte) error { return l.write(t, list) }

func (r TaskResult) RewrittenPart(planned planner.Group) planner.Group {
	return r.rewrittenPart(planned)
}
