package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"

	"github.com/urfave/cli/v2"

	"compactor/internal/outcome"
	"compactor/internal/progress"
	"compactor/internal/redact"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/textfmt"
	"compactor/pkg/maintenance"
)

func tasksCommand(env environment) *cli.Command {
	return &cli.Command{
		Name: "tasks", ArgsUsage: "TABLE",
		Flags:  slices.Concat(compactPolicyFlags(), []cli.Flag{rewriteAllFlag()}, buildFlags(externalKeyFlags(), ""), globalFlags()),
		Action: func(c *cli.Context) error { return writeTasks(c, env) },
	}
}

func writeTasks(c *cli.Context, env environment) error {
	if c.Args().Len() != 1 {
		return outcome.Usagef("tasks requires exactly one TABLE, got %d", c.Args().Len())
	}
	ident, err := parseSingleTable(c.Args().First())
	if err != nil {
		return err
	}

	s, err := openSession(c, env, sessionOptions{runsSteps: true, catalog: true})
	if err != nil {
		return err
	}
	defer s.close()

	tgt, err := s.load(c.Context, s.runner.CanonicalName(c.Context, ident))
	if err == nil {
		err = tgt.ValidateProperties(result.StepCompact)
	}
	if err != nil {
		return err
	}
	if tgt.Target, err = tgt.OnBranch(tgt.Policy.Branch); err != nil {
		return fmt.Errorf("%s: %w", tgt.Name, err)
	}

	tasks, err := tgt.maintainer().Tasks(c.Context, tgt.Table, compactOptions(c, tgt))
	if err != nil {
		return err
	}
	return writeJSONLines(env.stdout, tasks)
}

func writeJSONLines[T any](w io.Writer, lines []T) error {
	out := json.NewEncoder(w)
	for _, line := range lines {
		if err := out.Encode(line); err != nil {
			return fmt.Errorf("write line: %w", err)
		}
	}
	return nil
}

// awaitJSONLines is like readJSONLines, but returns as soon as ctx ends.
func awaitJSONLines[T any](ctx context.Context, r io.Reader, producer string) ([]T, error) {
	var lines []T
	done := make(chan error, 1)
	go func() { // Without input, this goroutine blocks until the process exits.
		var err error
		lines, err = readJSONLines[T](r, producer)
		done <- err
	}()

	select {
	case err := <-done:
		if ctx.Err() == nil { // Ctrl-C also stops the producer, which ends the input early.
			return lines, err
		}
	case <-ctx.Done():
	}
	return nil, fmt.Errorf("read standard input: %w", context.Cause(ctx))
}

// readJSONLines decodes one value per line. Errors name producer, the command that writes the lines.
func readJSONLines[T any](r io.Reader, producer string) ([]T, error) {
	var out []T
	in := json.NewDecoder(r)
	in.DisallowUnknownFields()
	for {
		var value T
		err := in.Decode(&value)
		if errors.Is(err, io.EOF) {
			return out, nil
		}
		if err != nil {
			return nil, outcome.Usagef("standard input, line %d: %v; expected the output of compactor %s", len(out)+1, err, producer)
		}
		if reflect.ValueOf(value).IsZero() {
			return nil, outcome.Usagef("standard input, line %d is empty; expected the output of compactor %s", len(out)+1, producer)
		}
		out = append(out, value)
	}
}

func workCommand(env environment) *cli.Command {
	return &cli.Command{
		Name: "work", ArgsUsage: noArguments,
		Flags:  globalFlags(),
		Action: func(c *cli.Context) error { return runTasks(c, env) },
	}
}

func runTasks(c *cli.Context, env environment) error {
	tasks, err := awaitJSONLines[maintenance.Task](c.Context, env.stdin, "tasks")
	if err != nil {
		return err
	}

	s, err := openSession(c, env, sessionOptions{runsSteps: true, catalog: true})
	if err != nil {
		return err
	}
	defer s.close()
	s.budget.Divide(1, s.log)

	// Consecutive tasks that were planned from the same metadata file run as one batch.
	failed := 0
	for len(tasks) > 0 && err == nil {
		n := slices.IndexFunc(tasks, func(t maintenance.Task) bool { return t.Metadata != tasks[0].Metadata })
		if n < 0 {
			n = len(tasks)
		}
		err = s.runBatch(c.Context, tasks[:n], func(res maintenance.TaskResult) error {
			if res.Error != "" {
				failed++
				res.Error = redact.String(res.Error)
				s.log.Error().Str("group", res.Group).Str("error", res.Error).Msg("task failed")
			}
			return writeJSONLines(env.stdout, []maintenance.TaskResult{res})
		})
		tasks = tasks[n:]
	}

	if err == nil && failed > 0 {
		err = fmt.Errorf("%s failed: %w", textfmt.Count(failed, "task"), outcome.ErrPartial)
	}
	return err
}

func (s *session) runBatch(ctx context.Context, batch []maintenance.Task, done func(maintenance.TaskResult) error) error {
	tgt, err := s.load(ctx, batch[0].Table)
	if err != nil {
		return err
	}

	bars := &groupProgress{sink: s.progress, table: tgt.Name, open: map[string]*progress.Task{}}
	defer bars.done()
	return tgt.maintainer().Work(ctx, tgt.Table, batch, maintenance.CompactOptions{Resources: s.resources(), Progress: bars.update}, done)
}

func publishCommand(env environment) *cli.Command {
	return &cli.Command{
		Name: "publish", ArgsUsage: "TABLE",
		Flags: slices.Concat([]cli.Flag{verifyFlag()}, buildFlags(externalKeyFlags(), ""), globalFlags()),
		Action: documentAction(env, func(c *cli.Context, env environment) (document, error) {
			if c.Args().Len() != 1 {
				return nil, outcome.Usagef("publish requires exactly one TABLE, got %d", c.Args().Len())
			}
			tables, err := selectTables(c)
			if err != nil {
				return nil, err
			}

			results, err := awaitJSONLines[maintenance.TaskResult](c.Context, env.stdin, "work")
			if err != nil {
				return nil, err
			}

			rep, err := runSteps(c, env, job{Job: runner.Job{Tables: tables, Explicit: true}}, publishStep(results))
			if rep == nil {
				return nil, err
			}
			return runDocument{rep}, err
		}),
	}
}

func publishStep(results []maintenance.TaskResult) stepKind {
	return stepKind{Step: runner.Step{Name: result.StepPublish}, parse: func(c *cli.Context) (stepFunc, error) {
		return func(ctx context.Context, tgt target) (result.Step, error) {
			o := maintenance.CompactOptions{Verify: boolFlag(c, "verify"), Resources: tgt.session.resources()}
			return tgt.maintainer().Publish(ctx, tgt.Table, results, o)
		}, nil
	}}
}
