package config

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/kafkasync/kafkasync/internal/lib/renewed"
)

var envName = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)

// listIndex matches a list index in the path of a field.
var listIndex = regexp.MustCompile(`\[[0-9]+\]`)

// isNeededByCLICommand reports whether the running command needs a config value: see LoadPart.
func (r *reader) isNeededByCLICommand(f field) bool {
	return r.isKeyNeeded == nil || r.isKeyNeeded(listIndex.ReplaceAllString(f.path, ""))
}

// expandReferences replaces ${NAME} with an environment variable and ${file:PATH} with a file's
// content; $${ stands for a literal ${. The inserted text is not expanded again. If a reference
// cannot be expanded, the reported problem names the reference, unless the name may be part of a
// secret.
//
// Some CLI commands need only part of the config (see LoadPart). In a value that is not needed, a
// failing or empty reference is no error: the value is just left out.
func (r *reader) expandReferences(f field, raw string, secret bool) (string, bool) {
	var out strings.Builder
	for rest := raw; rest != ""; {
		at := strings.Index(rest, "${")
		if at < 0 {
			out.WriteString(rest)
			break
		}
		if at > 0 && rest[at-1] == '$' {
			out.WriteString(rest[:at-1] + "${")
			rest = rest[at+2:]
			continue
		}

		out.WriteString(rest[:at])
		name, after, closed := strings.Cut(rest[at+2:], "}")
		var value string
		problem := &Problem{What: "a ${ in the value has no closing }", Fix: "add the }, or write $${ for a literal ${"}
		if closed {
			value, problem = r.resolveEnvOrFileRef(f, name)
		}

		if (problem != nil || value == "") && !r.isNeededByCLICommand(f) {
			r.omitted = true
			return "", false
		}
		if problem != nil {
			if strings.HasSuffix(f.path, ".topic") && slices.Contains([]string{"pipeline", "schema", "table"}, name) {
				fix := fmt.Sprintf("write {%s} without the $; the ${ } syntax is only for environment variables", name)
				problem = &Problem{What: problem.What, Fix: fix}
			}
			if secret && !isEnvOrFileReference(raw) {
				problem = &Problem{
					What: "a ${ } reference in the value cannot be expanded",
					Fix:  "check the names inside ${ }, or write $${ for a literal ${",
				}
			}

			problem.What = f.path + ": " + problem.What
			r.addProblem(f.tokenToReportErrorAt(), *problem)
			return "", false
		}

		out.WriteString(value)
		rest = after
	}
	return out.String(), true
}

// resolveEnvOrFileRef returns the value of one ${NAME} or ${file:PATH} reference in a key's value,
// or else what is wrong and a suggested remedy.
func (r *reader) resolveEnvOrFileRef(f field, name string) (string, *Problem) {
	if path, ok := strings.CutPrefix(name, "file:"); ok {
		value, err := renewed.ReadSecret(path)
		if err != nil {
			return "", &Problem{What: fmt.Sprintf("the file %q cannot be read: %v", path, err), Fix: "check the file's path and permissions"}
		}

		r.inputs.addFile(f.path, path)
		return value, nil
	}

	if !envName.MatchString(name) {
		return "", &Problem{
			What: fmt.Sprintf("%q is not a valid environment variable name", name),
			Fix:  "write ${NAME} or ${file:/path}; default values are not supported; $${ stands for a literal ${",
		}
	}

	value, ok := r.env(name)
	if !ok {
		return "", &Problem{
			What: fmt.Sprintf("the environment variable %s is not set", name),
			Fix:  "set the variable in the environment of this process",

			UnsetVariable: true,
		}
	}

	r.inputs.addVariable(f.path, name, value)
	if f.spec.kind == kindHeader {
		value = strings.TrimRight(value, " \t\r\n") // as in a Kubernetes Secret that was made from a file
	}
	return value, nil
}
