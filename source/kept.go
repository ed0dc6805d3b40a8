package source

import "fmt"

// Kept is the log that a server keeps for a pipeline that does not read.
type Kept struct {
	Bytes  int64  // -1 if the server does not keep its log for the pipeline
	Data   string // what is at risk if the pipeline does not read for too long
	Danger string // the harm that is near; "" if none is
}

// Risk returns what is at risk, with the danger.
func (k Kept) Risk() string {
	if k.Danger == "" {
		return k.Data
	}
	return fmt.Sprintf("%s; note that %s", k.Data, k.Danger)
}
