package systemd

import (
	"regexp"
	"strings"
)

// Environment is the content of an EnvironmentFile.
type Environment struct {
	Variables map[string]string
	// Ignored holds the numbers of the lines that set no variable, such as "export NAME=value".
	Ignored []int
	// Commented holds the variables whose value includes what a shell would take for a comment.
	Commented []string
}

var variableName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

const blanks = " \t\r"

// ParseEnvironment reads the text of an EnvironmentFile as systemd.exec(5) describes it. A shell
// reads such a file differently, and so do the libraries for .env files.
func ParseEnvironment(text string) Environment {
	env := Environment{Variables: map[string]string{}}
	rest := text
	for number := 1; rest != ""; {
		line, next, _ := strings.Cut(rest, "\n")
		name, _, assigns := strings.Cut(line, "=")

		switch trimmed := strings.Trim(line, blanks); {
		case trimmed == "" || trimmed[0] == '#' || trimmed[0] == ';':
		case !assigns:
			env.Ignored = append(env.Ignored, number)
		default:
			v := valueReader{rest: rest[len(name)+1:]}
			v.read()
			env.set(strings.Trim(name, blanks), &v, number)
			next = v.rest
		}

		number += strings.Count(rest[:len(rest)-len(next)], "\n")
		rest = next
	}
	return env
}

func (e *Environment) set(name string, v *valueReader, line int) {
	if !variableName.MatchString(name) {
		e.Ignored = append(e.Ignored, line)
		return
	}

	e.Variables[name] = string(v.value)
	if v.commented {
		e.Commented = append(e.Commented, name)
	}
}

// valueReader reads a value: any number of quoted parts, and then unquoted text up to the end of
// the line.
type valueReader struct {
	rest      string
	value     []byte
	commented bool
}

func (v *valueReader) read() {
	afterBlank := false
	for v.rest != "" {
		c := v.rest[0]
		if c != '\'' && c != '"' && !isBlank(c) {
			v.readUnquoted(afterBlank)
			return
		}

		v.next()
		afterBlank = isBlank(c)
		if !afterBlank {
			v.readQuoted(c)
		}
	}
}

func (v *valueReader) readQuoted(quote byte) {
	for v.rest != "" {
		c := v.next()
		switch {
		case c == quote:
			return
		case c != '\\' || quote == '\'':
			v.value = append(v.value, c)
		case v.rest == "":
		case v.rest[0] == '\n':
			v.next()
		case strings.IndexByte("\"\\`$", v.rest[0]) >= 0:
			v.value = append(v.value, v.next())
		default:
			v.value = append(v.value, c)
		}
	}
}

func (v *valueReader) readUnquoted(afterBlank bool) {
	end := len(v.value) // without trailing blanks
	for v.rest != "" {
		c := v.next()
		if c == '\n' {
			break
		}

		v.commented = v.commented || c == '#' && afterBlank
		afterBlank = isBlank(c)
		if c != '\\' {
			v.value = append(v.value, c)
		} else if v.rest != "" {
			if escaped := v.next(); escaped != '\n' {
				v.value = append(v.value, escaped)
			}
		}

		if !afterBlank {
			end = len(v.value)
		}
	}
	v.value = v.value[:end]
}

func (v *valueReader) next() byte {
	c := v.rest[0]
	v.rest = v.rest[1:]
	return c
}

func isBlank(c byte) bool { return strings.IndexByte(blanks, c) >= 0 }
