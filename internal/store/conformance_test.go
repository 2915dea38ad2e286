package store_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/store/backends"
	"compactor/internal/testing/testenv"
)

// fixture describes a store under test.
type fixture struct {
	Store *backends.Store
	Props map[string]string // the table's FileIO properties; may be nil
	Root  string            // a location reserved for the test, without a trailing slash
	// PendingWrites lists the temporary files or multipart uploads of unfinished writes. It is nil for
	// stores that eventually remove them automatically.
	PendingWrites func(t *testing.T) []string
	Proxy         *testenv.Proxy // in front of the object store; may be nil
}

func (f fixture) requireNoPendingWrites(t *testing.T) {
	t.Helper()
	if f.PendingWrites != nil {
		require.Empty(t, f.PendingWrites(t))
	}
}

func (f fixture) requestCount() int {
	if f.Proxy == nil {
		return 0
	}
	return len(f.Proxy.Requests())
}

// runConformance tests the behavior that callers may rely on. SmallObject and PartSize should be
// at most a few MiB, so that the code paths for large objects are cheap to test.
func runConformance(t *testing.T, open func(t *testing.T) fixture) {
	for name, test := range map[string]func(*testing.T, fixture, *store.FS){
		"round trip":             testRoundTrip,
		"random reads":           testRandomReads,
		"missing object":         testMissingObject,
		"invisible until closed": testInvisibleUntilClosed,
		"copy range":             testCopyRange,
		"copy":                   testCopy,
		"abort":                  testAbort,
		"cancel during write":    testCancelDuringWrite,
		"canceled context":       testCanceledContext,
		"overwrite":              testOverwrite,
		"list directories":       testListDirs,
		"list":                   testList,
		"delete":                 testDelete,
		"special characters":     testSpecialCharacters,
	} {
		t.Run(name, func(t *testing.T) {
			target := open(t)
			test(t, target, target.Store.FS(t.Context(), target.Props))
		})
	}
}

// randomBytes returns n reproducible pseudorandom bytes, seeded with n.
func randomBytes(n int) []byte {
	b := make([]byte, n)
	r := rand.NewChaCha8([32]byte{byte(n), byte(n >> 8), byte(n >> 16)})
	_, _ = r.Read(b)
	return b
}

func testRoundTrip(t *testing.T, target fixture, f *store.FS) {
	const mib = 1 << 20
	for _, size := range []int{0, 1, 1000, mib, 5 * mib, 5*mib + 1, 17 * mib} {
		path := fmt.Sprintf("%s/sizes/%d.bin", target.Root, size)
		want := randomBytes(size)
		w, err := f.Create(path)
		require.NoError(t, err)
		n, err := w.ReadFrom(bytes.NewReader(want))
		require.NoError(t, err)
		require.EqualValues(t, size, n)
		require.NoError(t, w.Close())

		got, err := f.ReadFile(path)
		require.NoError(t, err, "size %d", size)
		require.True(t, bytes.Equal(want, got), "size %d: content differs", size)

		info, err := f.Stat(path)
		require.NoError(t, err)
		require.EqualValues(t, size, info.Size())
		require.WithinDuration(t, time.Now(), info.ModTime(), time.Hour)
		require.Equal(t, fmt.Sprintf("%d.bin", size), info.Name())

		file, err := f.Open(path)
		require.NoError(t, err)
		info, err = file.Stat()
		require.NoError(t, err)
		require.EqualValues(t, size, info.Size())
		streamed, err := io.ReadAll(file)
		require.NoError(t, err)
		require.True(t, bytes.Equal(want, streamed), "size %d: streamed content differs", size)
		require.NoError(t, file.Close())
	}
	target.requireNoPendingWrites(t)
}

func testRandomReads(t *testing.T, target fixture, f *store.FS) {
	const size = 13<<20 + 77
	path, want := target.Root+"/random.bin", randomBytes(size)
	require.NoError(t, f.WriteFile(path, want))
	file, err := f.Open(path)
	require.NoError(t, err)
	defer func() { require.NoError(t, file.Close()) }()

	seed := rand.Uint64()
	t.Logf("seed %d", seed)
	rnd := rand.New(rand.NewPCG(seed, 0))
	errs := make(chan error, 4)
	for range cap(errs) {
		type read struct{ off, length int }
		reads := make([]read, 25)
		for i := range reads {
			reads[i] = read{rnd.IntN(size + 10), rnd.IntN([]int{16, 4096, 200_000, 3 << 20}[rnd.IntN(4)])}
		}
		go func() {
			for _, r := range reads {
				p := make([]byte, r.length)
				n, err := file.ReadAt(p, int64(r.off))
				expect := want[min(r.off, size):min(r.off+r.length, size)]
				if (n < r.length) != errors.Is(err, io.EOF) || !bytes.Equal(expect, p[:n]) {
					errs <- fmt.Errorf("read %d bytes at %d: n=%d err=%w", r.length, r.off, n, err)
					return
				}
			}
			errs <- nil
		}()
	}
	for range cap(errs) {
		require.NoError(t, <-errs)
	}

	pos, err := file.Seek(-8, io.SeekEnd)
	require.NoError(t, err)
	require.EqualValues(t, size-8, pos)
	last, err := io.ReadAll(file)
	require.NoError(t, err)
	require.Equal(t, want[size-8:], last)
	_, err = file.Seek(-1, io.SeekStart)
	require.Error(t, err)
}

func testMissingObject(t *testing.T, target fixture, f *store.FS) {
	path := target.Root + "/no/such.parquet"
	_, openErr := f.Open(path)
	_, readErr := f.ReadFile(path)
	_, statErr := f.Stat(path)
	for op, err := range map[string]error{"open": openErr, "read": readErr, "stat": statErr} {
		require.ErrorIs(t, err, fs.ErrNotExist, op)
		var pe *fs.PathError
		require.ErrorAs(t, err, &pe, op)
		require.Equal(t, path, pe.Path)
	}

	for _, err := range f.List(t.Context(), target.Root+"/no/such/dir") {
		require.NoError(t, err)
		t.Fatal("listed an object under a nonexistent prefix")
	}
}

func testInvisibleUntilClosed(t *testing.T, target fixture, f *store.FS) {
	for _, size := range []int{10, 12 << 20} {
		path := fmt.Sprintf("%s/invisible-%d", target.Root, size)
		w, err := f.Create(path)
		require.NoError(t, err)
		_, err = w.Write(randomBytes(size))
		require.NoError(t, err)

		_, err = f.Stat(path)
		require.ErrorIs(t, err, fs.ErrNotExist)

		require.NoError(t, w.Close())
		_, err = f.Stat(path)
		require.NoError(t, err)

		_, err = w.Write([]byte("late"))
		require.ErrorIs(t, err, fs.ErrClosed)
		require.Error(t, w.Close(), "closing twice")
		require.NoError(t, w.(store.Writer).Abort(), "Abort after Close")
		_, err = f.Stat(path)
		require.NoError(t, err)
	}
}

// testCopyRange builds objects from copied ranges and written bytes. It mixes sizes that are valid
// and invalid for a part of a multipart upload.
func testCopy(t *testing.T, target fixture, f *store.FS) {
	for _, size := range []int{0, 10, 6 << 20} {
		from, want := fmt.Sprintf("%s/p=a%%2Fb/x y+%d", target.Root, size), randomBytes(size)
		require.NoError(t, f.WriteFile(from, want))

		// An object store copies in parts if it is told that the source is too large for one request.
		for _, claimed := range []int64{int64(size), store.MaxVersionCopySize + 1} {
			to := fmt.Sprintf("%s.%d", from, claimed)
			require.NoError(t, f.Copy(store.Copy{From: from, Size: claimed, To: to}))
			got, err := f.ReadFile(to)
			require.NoError(t, err)
			require.True(t, bytes.Equal(want, got), to)
		}
	}

	require.ErrorIs(t, f.Copy(store.Copy{From: target.Root + "/missing", Size: 1, To: target.Root + "/copy"}), fs.ErrNotExist)
	target.requireNoPendingWrites(t)
}

func testCopyRange(t *testing.T, target fixture, f *store.FS) {
	from := target.Root + "/source"
	source := randomBytes(45 << 20)
	version := writeSource(t, f, from, source)
	part := func(off, n int) func(store.Writer) error {
		return func(w store.Writer) error { return w.CopyRange(from, version, int64(off), int64(n)) }
	}

	for _, probed := range []bool{false, true} {
		if probed {
			_ = f.CanCopy(from, target.Root+"/copies") // CopyRange must work regardless of the result.
			target.requireNoPendingWrites(t)
		}

		path := fmt.Sprintf("%s/copies-%t", target.Root, probed)
		w, err := f.CreateWriter(path)
		require.NoError(t, err)
		var want []byte
		for i, n := range []int{7 << 20, 33 << 20, 10, 5 << 20, 1 << 20, 20 << 20, 0, 3} {
			require.NoError(t, w.CopyRange(from, version, int64(i*1000), int64(n)))
			between := randomBytes(i * i * 300_000)
			_, err = w.Write(between)
			require.NoError(t, err)
			want = slices.Concat(want, source[i*1000:i*1000+n], between)
		}
		require.NoError(t, w.Close())
		requireContent(t, f, path, want)

		require.NoError(t, writeObject(t, f, path+"-alone", part(0, len(source))))
		requireContent(t, f, path+"-alone", source)
		require.Error(t, writeObject(t, f, path+"-beyond", part(10, len(source))), "the range extends past the end of the source")
	}

	writeSource(t, f, from, append(source, 1))
	require.ErrorContains(t, writeObject(t, f, target.Root+"/replaced", part(0, 40<<20)), "was replaced")
	target.requireNoPendingWrites(t)
}

// writeSource writes an object, verifies its first and last bytes, and returns its version.
func writeSource(t *testing.T, f *store.FS, path string, content []byte) string {
	t.Helper()
	require.NoError(t, f.WriteFile(path, content))
	file, version, err := f.OpenTail(path, int64(len(content)))
	require.NoError(t, err)
	got := make([]byte, 100)
	for _, off := range []int{len(content) - 100, 0} {
		_, err = file.ReadAt(got, int64(off))
		require.NoError(t, err)
		require.Equal(t, content[off:off+100], got)
	}
	require.NoError(t, file.Close())
	return version
}

func requireContent(t *testing.T, f *store.FS, path string, want []byte) {
	t.Helper()
	got, err := f.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, len(want), len(got))
	require.True(t, bytes.Equal(want, got))
}

// writeObject creates an object by calling write. It checks that the object exists if and only if
// the returned error is nil.
func writeObject(t *testing.T, f *store.FS, path string, write func(store.Writer) error) error {
	t.Helper()
	w, err := f.CreateWriter(path)
	require.NoError(t, err)
	if err = write(w); err != nil {
		err = errors.Join(err, w.Abort())
	} else {
		err = w.Close()
	}

	_, statErr := f.Stat(path)
	require.Equal(t, err != nil, errors.Is(statErr, fs.ErrNotExist))
	return err
}

func testAbort(t *testing.T, target fixture, f *store.FS) {
	for _, size := range []int{10, 12 << 20} {
		path := fmt.Sprintf("%s/aborted-%d", target.Root, size)
		w, err := f.CreateWriter(path)
		require.NoError(t, err)
		_, err = w.Write(randomBytes(size))
		require.NoError(t, err)

		require.NoError(t, w.Abort())
		require.NoError(t, w.Abort(), "aborting twice")
		require.ErrorIs(t, w.Close(), fs.ErrClosed)
		_, err = f.Stat(path)
		require.ErrorIs(t, err, fs.ErrNotExist)
	}
	target.requireNoPendingWrites(t)
}

func testCancelDuringWrite(t *testing.T, target fixture, f *store.FS) {
	cause := errors.New("the claim was lost")
	for _, size := range []int{10, 12 << 20} {
		path := fmt.Sprintf("%s/cancelled-%d", target.Root, size)
		ctx, cancel := context.WithCancelCause(t.Context())
		w, err := f.WithContext(ctx).Create(path)
		require.NoError(t, err)
		_, err = w.Write(randomBytes(size))
		require.NoError(t, err)

		cancel(cause)
		require.ErrorIs(t, w.Close(), cause)
		_, err = f.Stat(path)
		require.ErrorIs(t, err, fs.ErrNotExist)
	}

	if target.PendingWrites == nil {
		return
	}

	// A writer that is never closed is aborted asynchronously.
	ctx, cancel := context.WithCancel(t.Context())
	w, err := f.WithContext(ctx).Create(target.Root + "/forgotten")
	require.NoError(t, err)
	_, err = w.Write(randomBytes(12 << 20))
	require.NoError(t, err)
	require.NotEmpty(t, target.PendingWrites(t))

	cancel()
	require.Eventually(t, func() bool { return len(target.PendingWrites(t)) == 0 }, 10*time.Second, 20*time.Millisecond)
}

func testCanceledContext(t *testing.T, target fixture, f *store.FS) {
	path := target.Root + "/dead.bin"
	require.NoError(t, f.WriteFile(path, randomBytes(10)))
	file, err := f.Open(path)
	require.NoError(t, err)
	require.NoError(t, file.Close())

	cause := errors.New("canceled by the test")
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cause)
	canceled := f.WithContext(ctx)
	before := target.requestCount()

	_, err = canceled.Open(path)
	require.ErrorIs(t, err, cause)
	_, err = canceled.ReadFile(path)
	require.ErrorIs(t, err, cause)
	_, err = canceled.Stat(path)
	require.ErrorIs(t, err, cause)
	_, err = canceled.Create(path)
	require.ErrorIs(t, err, cause)
	require.ErrorIs(t, canceled.WriteFile(path, nil), cause)
	require.ErrorIs(t, canceled.Remove(path), cause)
	deleted, err := canceled.DeleteFiles(t.Context(), []string{path})
	require.ErrorIs(t, err, cause)
	require.Empty(t, deleted)
	deleted, err = f.DeleteFiles(ctx, []string{path})
	require.ErrorIs(t, err, cause)
	require.Empty(t, deleted)
	for _, err := range canceled.List(t.Context(), target.Root) {
		require.ErrorIs(t, err, cause)
	}
	require.Equal(t, before, target.requestCount())

	require.NoError(t, canceled.WithContext(t.Context()).Remove(path), "cleanup works with a new context")
}

func testOverwrite(t *testing.T, target fixture, f *store.FS) {
	path := target.Root + "/replaced"
	require.NoError(t, f.WriteFile(path, []byte("first, and longer")))
	require.NoError(t, f.WriteFile(path, []byte("second")))

	got, err := f.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, "second", string(got))
}

func testList(t *testing.T, target fixture, f *store.FS) {
	dir := target.Root + "/t"
	var want []string
	for _, name := range []string{"data/a.parquet", "data/p=1/b.parquet", "data/p=1/q=2/c.parquet", "metadata/v1.metadata.json", "data/_SUCCESS"} {
		want = append(want, dir+"/"+name)
	}
	for i, path := range append(slices.Clone(want), target.Root+"/t2/other", target.Root+"/t.txt") {
		require.NoError(t, f.WriteFile(path, randomBytes(i+1)))
	}

	for _, prefix := range []string{dir, dir + "/"} {
		sizes := map[string]int64{}
		for o, err := range f.List(t.Context(), prefix) {
			require.NoError(t, err)
			require.WithinDuration(t, time.Now(), o.ModTime, time.Hour)
			sizes[o.Path] = o.Size
		}
		require.Len(t, sizes, len(want), "%v", sizes)
		for i, path := range want {
			require.EqualValues(t, i+1, sizes[path], path)
		}
	}

	for namePrefix, want := range map[string][]string{"v": {dir + "/metadata/v1.metadata.json"}, "v2": nil} {
		var named []string
		for o, err := range f.ListNamed(t.Context(), dir+"/metadata", namePrefix) {
			require.NoError(t, err)
			named = append(named, o.Path)
		}
		require.Equal(t, want, named)
	}

	seen := 0
	for _, err := range f.List(t.Context(), dir) {
		require.NoError(t, err)
		seen++
		break
	}
	require.Equal(t, 1, seen, "iteration can stop early")
}

func testListDirs(t *testing.T, target fixture, f *store.FS) {
	root := target.Root + "/dirs"
	dirs, err := f.ListDirs(root)
	require.NoError(t, err)
	require.Empty(t, dirs)

	for _, name := range []string{"/a/1", "/a/deep/2", "/b/3", "/file", "2/c/4"} {
		require.NoError(t, f.WriteFile(root+name, []byte("x")))
	}
	dirs, err = f.ListDirs(root + "/")
	require.NoError(t, err)
	require.Len(t, dirs, 2)
	require.Equal(t, []string{root + "/a", root + "/b"}, []string{dirs[0].Path, dirs[1].Path})
	require.NotZero(t, dirs[0].ListedAt)
}

func testDelete(t *testing.T, target fixture, f *store.FS) {
	paths := make([]string, 30)
	for i := range paths {
		paths[i] = fmt.Sprintf("%s/del/%02d", target.Root, i)
		if i%3 != 0 {
			require.NoError(t, f.WriteFile(paths[i], []byte("x")))
		}
	}

	deleted, err := f.DeleteFiles(t.Context(), paths)
	require.NoError(t, err)
	require.Equal(t, paths, deleted)
	for _, err := range f.List(t.Context(), target.Root+"/del") {
		require.NoError(t, err)
		t.Fatal("an object was not deleted")
	}

	require.NoError(t, f.Remove(paths[0]), "removing a missing object")
	deleted, err = f.DeleteFiles(t.Context(), nil)
	require.NoError(t, err)
	require.Empty(t, deleted)
}

func testSpecialCharacters(t *testing.T, target fixture, f *store.FS) {
	for _, name := range []string{"s=a%2Fb/x y.parquet", "käse 🧀/ä+b&c=d.bin", "q?x#y/[z]{1}'(2)!", "a:b/c@d,e;f$"} {
		path := target.Root + "/odd/" + name
		require.NoError(t, f.WriteFile(path, []byte(name)), name)
		got, err := f.ReadFile(path)
		require.NoError(t, err, name)
		require.Equal(t, name, string(got))

		found := false
		for o, err := range f.List(t.Context(), target.Root+"/odd") {
			require.NoError(t, err)
			found = found || o.Path == path
		}
		require.True(t, found, "%q is listed under another name", name)

		deleted, err := f.DeleteFiles(t.Context(), []string{path})
		require.NoError(t, err)
		require.Equal(t, []string{path}, deleted)
		_, err = f.Stat(path)
		require.ErrorIs(t, err, fs.ErrNotExist, name)
	}
}
