package config

import "github.com/kafkasync/kafkasync/internal/lib/slicesx"

// keySpec declares a key of the config file. The parser, the redaction of error messages and the
// JSON Schema all follow it.
type keySpec struct {
	name  string
	kind  valueKind
	class redactionClass
	scope ruleScope // of a key in a table rule

	missingFix  string    // the advice if the key is missing; "": the key is optional
	words       []string  // of a kindEnum
	least, most int       // of a kindNumber; most is 0 if there is no limit
	keys        []keySpec // of a kindMapping or kindEntries; nil if the user chooses the keys
}

// valueKind is the type of a key's value.
type valueKind int

const (
	kindText   valueKind = iota
	kindPath             // the path of a file, which is listed in Inputs
	kindHeader           // text that is sent in an HTTP header, so it can hold no line break
	kindBool
	kindEnum
	kindNumber
	kindList    // a list of texts
	kindMapping // nested keys
	kindEntries // a list of mappings
)

// ruleScope says in which table rules a key has an effect.
type ruleScope int

const (
	publishedRules ruleScope = iota
	capturedRules            // also with publish: false
	allRules                 // also with skip: true
)

// plain declares a key whose value error messages may quote.
func plain(name string, kind valueKind) keySpec {
	return keySpec{name: name, kind: kind, class: classPlain}
}

// text declares a plain key whose value is a text, or is parsed by the key's reader.
func text(name string) keySpec { return plain(name, kindText) }

// secret declares a key whose value error messages never quote.
func secret(name string, kind valueKind) keySpec {
	return keySpec{name: name, kind: kind, class: classSecret}
}

// enum declares a key whose value is one of words.
func enum(name string, words ...string) keySpec {
	return keySpec{name: name, kind: kindEnum, class: classPlain, words: words}
}

// number declares a key whose value is a whole number other than 0.
func number(name string, least, most int) keySpec {
	return keySpec{name: name, kind: kindNumber, class: classPlain, least: least, most: most}
}

// section declares a key whose value is a mapping.
func section(name string, keys ...keySpec) keySpec {
	return keySpec{name: name, kind: kindMapping, class: classGroup, keys: keys}
}

// listOf declares a key whose value is a list of mappings.
func listOf(name string, keys ...keySpec) keySpec {
	return keySpec{name: name, kind: kindEntries, class: classGroup, keys: keys}
}

func (k keySpec) required(fix string) keySpec {
	k.missingFix = fix
	return k
}

func (k keySpec) redactedAs(class redactionClass) keySpec {
	k.class = class
	return k
}

func (k keySpec) in(scope ruleScope) keySpec {
	k.scope = scope
	return k
}

// child returns the declaration of a nested key, or the zero keySpec.
func (k keySpec) child(name string) keySpec {
	for _, child := range k.keys {
		if child.name == name {
			return child
		}
	}
	return keySpec{}
}

func (k keySpec) childNames() []string {
	return slicesx.Map(k.keys, func(child keySpec) string { return child.name })
}

// keysNarrowerThan returns the nested keys that have an effect in fewer rules than scope has.
func (k keySpec) keysNarrowerThan(scope ruleScope) (names []string) {
	for _, child := range k.keys {
		if child.scope < scope {
			names = append(names, child.name)
		}
	}
	return names
}
