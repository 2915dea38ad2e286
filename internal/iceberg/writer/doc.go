// Package writer identifies the program that wrote a snapshot or a table, and knows what follows from that:
//
//   - [Of] names the writer of a snapshot, and reports whether it validates its deletes or may commit files twice.
//   - [RoleOf] classifies the keys of snapshot summaries, which decides whether compactor repeats or retains them.
//   - [FindMark] and [Formats] recognize the tables of programs that keep their own list of files. No other tool may
//     maintain those tables.
//
// All answers come from one list in programs.go. To support another program, add an entry there and a test case. Take
// the facts from the program's source code.
package writer
