package tableio

import (
	"cmp"
	"io"
	"slices"
	"sync"
)

// journal records the writes of a Files. It is safe for concurrent use.
type journal struct {
	parent *journal // also records the paths; nil unless this is the journal of a part

	mu        sync.Mutex
	order     []string
	exists    map[string]bool // has a key for each element of order; false after its removal
	err       error
	temporary []io.Closer
}

func newJournal(parent *journal) *journal {
	return &journal{parent: parent, exists: make(map[string]bool)}
}

// add records path. It must be called before the file is created.
func (j *journal) add(path string) { j.set(path, true) }

// forget records that the file at path was removed.
func (j *journal) forget(path string) { j.set(path, false) }

func (j *journal) set(path string, exists bool) {
	if j.parent != nil {
		j.parent.set(path, exists)
	}

	j.mu.Lock()
	defer j.mu.Unlock()
	if _, known := j.exists[path]; !known {
		j.order = append(j.order, path)
	}
	j.exists[path] = exists
}

// owns reports whether path was ever added.
func (j *journal) owns(path string) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	_, known := j.exists[path]
	return known
}

func (j *journal) paths() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(j.order), func(path string) bool { return !j.exists[path] })
}

// fail records err if it is the first error, and returns it.
func (j *journal) fail(err error) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.err = cmp.Or(j.err, err)
	return err
}

func (j *journal) firstErr() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.err
}

func (j *journal) root() *journal {
	for j.parent != nil {
		j = j.parent
	}
	return j
}

func (j *journal) keep(temporary io.Closer) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.temporary = append(j.temporary, temporary)
}

func (j *journal) takeTemporary() []io.Closer {
	j.mu.Lock()
	defer j.mu.Unlock()
	temporary := j.temporary
	j.temporary = nil
	return temporary
}
