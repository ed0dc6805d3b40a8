// Package quote puts names and other foreign text into shell commands, SQL and YAML.
//
// Operators paste what kafkasync prints, often as root or as a superuser, and whoever can create a
// table or a consumer group chooses its name. So each variable part of a fix goes through this
// package, unless the config file restricts it to letters, digits and ._-.
//
// Wherever the language allows it, the result is one line without control characters. It then
// survives indentation, a terminal, and a place in a comment.
package quote
