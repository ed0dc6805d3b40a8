package schema

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/kafkasync/kafkasync/source"
)

// protobufText returns the text of a .proto file with one message. The message's fields are
// optional, so that a reader can tell null from 0.
func (s *Schema) protobufText() string {
	namespace, name := s.splitRecordName()
	text := fmt.Appendf(nil, "syntax = \"proto3\";\npackage %s;\n", namespace)
	for _, option := range s.options {
		text = fmt.Appendf(text, "%s;\n", option)
	}

	text = fmt.Appendf(text, "\nmessage %s {\n", name)
	for _, reserved := range s.reserved {
		text = fmt.Appendf(text, "  %s;\n", reserved)
	}
	for _, f := range s.fields {
		text = fmt.Appendf(text, "  optional %s %s = %d;\n", protobufType(f.Type), f.name, f.number)
	}
	return string(text) + "}\n"
}

const protobufString = `"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'`

var (
	protobufToken  = regexp.MustCompile(`(?s)` + protobufString + `|//[^\n]*|/\*.*?\*/|[\w.]+|\S`)
	protobufField  = regexp.MustCompile(`^optional (\w+) (\w+) = (\d{1,9})(?: \[.*\])?$`)
	protobufNumber = regexp.MustCompile(`^(?:optional |repeated |required )?(?:map <.*>|[\w.]+) (\w+) = (\d{1,9})(?: \[.*\])?$`)
	reservedRange  = regexp.MustCompile(` (\d{1,9})(?: to (\d{1,9}))?`)
)

// splitProtoStatements splits a file at semicolons and block braces. It joins tokens with
// one space and drops comments. A block's header ends with " {", and its end is the statement "}".
func splitProtoStatements(text string) (statements []string) {
	var tokens []string
	inValue := 0 // open braces of an option's value

	for _, token := range protobufToken.FindAllString(text, -1) {
		switch {
		case strings.HasPrefix(token, "//"), strings.HasPrefix(token, "/*"):
			continue
		case token == "{" && slices.Contains(tokens, "="):
			inValue++
		case token == "}" && inValue > 0:
			inValue--
		case inValue > 0:
		case token == "{", token == "}":
			statements = append(statements, strings.Join(append(tokens, token), " "))
			tokens = nil
			continue
		case token == ";":
			statements = append(statements, strings.Join(tokens, " "))
			tokens = nil
			continue
		}
		tokens = append(tokens, token)
	}
	return append(statements, strings.Join(tokens, " "))
}

// parseProtobuf parses a .proto file into s. It tolerates options, imports and reserved numbers,
// which teams add when they keep the schema in their own repository.
func (s *Schema) parseProtobuf(text string) bool {
	var proto3, inMessage bool
	var messages int
	for _, statement := range splitProtoStatements(text) {
		switch keyword, _, _ := strings.Cut(statement, " "); {
		case statement == `syntax = "proto3"`:
			proto3 = true
		// Keep file-level options for the next schema version, except custom ones such as option
		// (my.opt). Those are defined in an imported file, and imports are not kept.
		case keyword == "option" && !inMessage && !strings.HasPrefix(statement, "option ("):
			s.options = append(s.options, statement)
		case keyword == "", keyword == "package", keyword == "import", keyword == "option":
		case keyword == "message", statement == "}":
			inMessage = keyword == "message"
			if inMessage {
				messages++
			}
		case keyword == "reserved":
			s.reserved = append(s.reserved, statement)
		default:
			f := protobufField.FindStringSubmatch(statement)
			if f == nil || !inMessage {
				return false
			}

			t, ok := parseType(f[1], source.Type{}, protobufType)
			if !ok {
				return false
			}
			number, _ := strconv.Atoi(f[3]) // at most nine digits
			s.fields = append(s.fields, field{name: f[2], number: number, Type: t})
		}
	}
	return proto3 && messages == 1 && !inMessage
}

// nextFieldNumber returns the number for a new field: one more than the highest number in use,
// skipping reserved numbers.
func (s *Schema) nextFieldNumber() int {
	next := 1
	for _, f := range s.fields {
		next = max(next, f.number+1)
	}

	ranges := reservedRange.FindAllStringSubmatch(strings.Join(s.reserved, " "), -1)
	for range ranges { // the ranges are unordered, so each pass may skip another
		for _, r := range ranges {
			from, _ := strconv.Atoi(r[1])
			to, _ := strconv.Atoi(r[2]) // 0 for a single number
			to = max(from, to)
			if from <= next && next <= to {
				next = to + 1
			}
		}
	}
	return next
}

// checkFieldNumbers compares the Protobuf field numbers of s with those in a .proto text, which is
// the latest schema in the registry. It is used if Parse cannot read that text. It returns an error
// if a field name has different numbers in the two schemas, or a number has different names.
// Registries accept that as a rename, but generated classes would read one column as another.
func (s *Schema) checkFieldNumbers(text string) error {
	for _, statement := range splitProtoStatements(text) {
		theirs := protobufNumber.FindStringSubmatch(statement)
		if theirs == nil {
			continue
		}

		for _, f := range s.fields {
			if (f.name == theirs[1]) != (strconv.Itoa(f.number) == theirs[2]) {
				return fmt.Errorf("the Protobuf field numbers conflict: the subject's latest version has the field %s = %s, "+
					"and the new schema would have %s = %d", theirs[1], theirs[2], f.name, f.number)
			}
		}
	}
	return nil
}

// protobufNamesCollide reports whether protoc rejects two fields in one proto3 message because
// their JSON names collide. It uses the rule of protoc 3.21, which is stricter than later versions.
func protobufNamesCollide(a, b string) bool {
	return strings.EqualFold(strings.ReplaceAll(a, "_", ""), strings.ReplaceAll(b, "_", ""))
}
