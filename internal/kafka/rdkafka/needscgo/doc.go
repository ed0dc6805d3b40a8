// Package needscgo does not compile without cgo, and its error says what to do. Package rdkafka
// imports it, so the compiler never reaches that package's many undefined names.
package needscgo
