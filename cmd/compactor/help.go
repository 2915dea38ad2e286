package main

import (
	"cmp"
	"embed"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/coldfront"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/textfmt"
)

// The layout of help pages, in columns.
const (
	helpWidth      = 80
	commandIndent  = 20
	flagIndent     = 30
	exitCodeIndent = 6
)

// helpFiles holds a file for each command and help topic, such as claim-exec.txt. A file consists of
// a summary, examples and a description, separated by "---" lines. The description is optional.
//
//go:embed help
var helpFiles embed.FS

// helpText is the content of a help file.
type helpText struct{ summary, examples, description string }

// helpTextFor returns the help of the command or topic at path. An empty path selects the main page.
func helpTextFor(path ...string) helpText {
	name := cmp.Or(strings.Join(path, "-"), "compactor")
	content, _ := helpFiles.ReadFile("help/" + name + ".txt") // A test checks that every file exists.

	summary, rest, _ := strings.Cut(strings.TrimSpace(string(content)), "\n---\n")
	examples, description, _ := strings.Cut(rest, "\n---\n")
	return helpText{summary, examples, description}
}

// helpTopics returns the help pages that do not belong to a command.
func helpTopics() []string { return []string{"flags", "policy", "syntax", "exit-codes", "coldfront"} }

func helpCommand(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name:      "help",
		ArgsUsage: "[COMMAND | TOPIC]",
		Action:    func(c *cli.Context) error { return writeHelp(env.Stdout, c.App, c.Args().Slice()) },
	}
}

// writeHelp writes the help of the command or topic that words name, or the main page if there are none.
func writeHelp(w io.Writer, app *cli.App, words []string) error {
	var page helpPage
	switch {
	case len(words) == 0:
		page.writeMain(app)
	case len(words) == 1 && slices.Contains(helpTopics(), words[0]):
		page.writeTopic(words[0])
	default:
		cmd := &cli.Command{Subcommands: app.Commands}
		path := []string{app.Name}
		for _, word := range words {
			sub := cmdline.FindCommand(cmd.Subcommands, word)
			if sub == nil {
				return cmdline.UnknownCommandError(strings.Join(path, " "), word, cmd.Subcommands)
			}
			cmd = sub
			path = append(path, sub.Name)
		}
		page.writeCommand(cmd, path[1:])
	}
	return cmdline.WriteLines(w, strings.Join(page.lines, "\n")+"\n")
}

// helpPage accumulates the lines of a help page.
type helpPage struct{ lines []string }

func (p *helpPage) add(lines ...string) { p.lines = append(p.lines, lines...) }

func (p *helpPage) writeMain(app *cli.App) {
	p.writeIntro(helpTextFor(), "compactor COMMAND [flags]")

	for i, cmd := range app.Commands {
		if i == 0 || cmd.Category != app.Commands[i-1].Category {
			p.add("", cmd.Category+":")
		}
		p.writeSummary(cmd.Name)
	}

	p.add("", "Help topics:")
	for _, topic := range helpTopics() {
		p.writeSummary(topic)
	}
	p.add("", `Run "compactor COMMAND --help" or "compactor help TOPIC" for details.`)
}

func (p *helpPage) writeTopic(topic string) {
	p.writeIntro(helpTextFor(topic), "")

	switch topic {
	case "flags":
		p.writeFlags(cmdline.GlobalFlags())
	case "coldfront":
		p.writeFlags(slices.Insert(coldfront.Flags(), 1, cmdline.DSNFlag("Flags:")))
	case "exit-codes":
		p.add("", "Exit codes:")
		for _, c := range outcome.ExitCodes() {
			p.writeEntry(fmt.Sprintf("%4d", c.ExitCode), c.Meaning, exitCodeIndent)
		}
	}
}

func (p *helpPage) writeCommand(cmd *cli.Command, path []string) {
	name := "compactor " + strings.Join(path, " ")
	if len(cmd.Subcommands) > 0 {
		p.writeIntro(helpTextFor(path...), name+" COMMAND [flags]")
		p.add("", "Commands:")
		for _, sub := range cmd.Subcommands {
			p.writeEntry("  "+sub.Name, helpTextFor(cmd.Name, sub.Name).summary, commandIndent)
		}
		p.add("", `Run "`+name+` COMMAND --help" for details.`)
		return
	}

	if len(cmd.Flags) > 0 {
		name += " [flags]"
	}
	p.writeIntro(helpTextFor(path...), cmp.Or(cmd.UsageText, strings.TrimSpace(name+" "+cmd.ArgsUsage)))
	if len(cmd.Aliases) > 0 {
		p.add("", "Alias: "+strings.Join(cmd.Aliases, ", "))
	}

	if !slices.Contains(cmdline.LongNames(cmd.Flags), "config") { // The command takes no global flags.
		p.writeFlags(cmd.Flags)
		return
	}
	global := cmdline.LongNames(cmdline.GlobalFlags())
	p.writeFlags(slices.DeleteFunc(slices.Clone(cmd.Flags), func(f cli.Flag) bool {
		return slices.Contains(global, f.Names()[0])
	}))
	p.add("", `Run "compactor help flags" for global flags such as -c (config), -o and -v.`)
}

func (p *helpPage) writeIntro(text helpText, usage string) {
	p.add(text.summary + ".")
	if usage != "" {
		p.add("", "Usage:", "  "+usage)
	}
	p.add("", "Examples:", text.examples)
	if text.description != "" {
		p.add("", text.description)
	}
}

func (p *helpPage) writeSummary(name string) {
	p.writeEntry("  "+name, helpTextFor(name).summary, commandIndent)
}

// documentedFlag is implemented by all of urfave/cli's flag types.
type documentedFlag interface {
	cli.DocGenerationFlag
	GetCategory() string
}

// writeFlags lists the flags without a category, and then each category in order of appearance.
func (p *helpPage) writeFlags(flags []cli.Flag) {
	titles := []string{"Flags:"}
	sections := map[string][]documentedFlag{}
	for _, f := range flags {
		if flag, ok := f.(documentedFlag); ok {
			title := cmp.Or(flag.GetCategory(), titles[0])
			if !slices.Contains(titles, title) {
				titles = append(titles, title)
			}
			sections[title] = append(sections[title], flag)
		}
	}

	for _, title := range titles {
		if len(sections[title]) > 0 {
			p.add("", title)
		}
		for _, flag := range sections[title] {
			p.writeEntry("  "+flagSynopsis(flag), flagDescription(flag), flagIndent)
		}
	}
}

// writeEntry writes a term, and its description wrapped in a column that starts at indent. A term
// that is too wide gets its own line.
func (p *helpPage) writeEntry(term, description string, indent int) {
	if len(term)+2 > indent {
		p.add(term)
		term = ""
	}

	for _, line := range textfmt.Wrap(strings.ReplaceAll(description, "\n", " "), helpWidth-indent) {
		p.add(term + strings.Repeat(" ", indent-len(term)) + line)
		term = ""
	}
}

// flagSynopsis returns a string such as "-c, --config FILE". The placeholder is the backquoted word
// in the flag's usage.
func flagSynopsis(flag cli.DocGenerationFlag) string {
	synopsis := "--" + flag.Names()[0]
	for _, name := range flag.Names() {
		if len(name) == 1 {
			synopsis = "-" + name + ", " + synopsis
		}
	}
	if parts := strings.Split(flag.GetUsage(), "`"); len(parts) > 1 {
		synopsis += " " + parts[1]
	}
	return synopsis
}

// flagDescription returns the flag's usage followed by its default, if it has one.
func flagDescription(flag cli.DocGenerationFlag) string {
	defaultValue := strings.Trim(flag.GetDefaultText(), `"`)
	if duration, ok := flag.(*cli.DurationFlag); ok {
		defaultValue = config.Duration(duration.Value).String() // "1h" instead of "1h0m0s"
	}

	usage := strings.ReplaceAll(flag.GetUsage(), "`", "")
	if defaultValue == "" || defaultValue == "false" {
		return usage
	}
	return usage + " (default: " + defaultValue + ")"
}
