package manifest

import "iter"

// BatchesBySize splits list into consecutive batches whose total size is at most limit. An item larger
// than limit forms its own batch.
func BatchesBySize[T any](list []T, limit int64, size func(T) int64) iter.Seq[[]T] {
	return func(yield func([]T) bool) {
		first := 0
		sum := int64(0)
		for i, item := range list {
			n := size(item)
			if i > first && sum+n > limit {
				if !yield(list[first:i]) {
					return
				}
				first = i
				sum = 0
			}
			sum += n
		}
		if first < len(list) {
			yield(list[first:])
		}
	}
}

// Paths returns the paths of manifests, data files or delete files.
func Paths[F interface{ FilePath() string }](files []F) []string {
	out := make([]string, len(files))
	for i, f := range files {
		out[i] = f.FilePath()
	}
	return out
}
