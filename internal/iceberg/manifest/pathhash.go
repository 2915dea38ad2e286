package manifest

import "hash/maphash"

// PathHash stands for a file's path. It is valid only within one process, and its users must tolerate
// collisions.
type PathHash uint64

var pathSeed = maphash.MakeSeed()

// HashPath returns the hash of a path.
func HashPath(path string) PathHash { return PathHash(maphash.String(pathSeed, path)) }
