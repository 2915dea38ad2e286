// Package bookmark knows the keys of snapshot summaries in which writers record their progress. Such a key and its
// value are a bookmark: after a restart, the writer reads it to learn which of its input the table already has.
package bookmark
