// Package deletefile reads position deletes and deletion vectors as bitmaps of deleted rows, and
// writes both.
//
// There are two independent position delete readers, so that a bug in one cannot go unnoticed.
// ScanPositions is used to apply deletes, and ReadPositions to verify that they were applied.
package deletefile
