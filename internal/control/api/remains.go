package api

// Remains is one kind of thing that a dropped pipeline leaves on a server. Unlike Result.Left, its
// statements are optional, and may be shell commands.
type Remains struct {
	What       string   `json:"what"`
	Statements []string `json:"statements,omitempty"` // remove it; absent if it could not be listed
}
