package source

import "fmt"

// RetainedLog describes the WAL or binlog that a server retains for a pipeline that is not reading.
type RetainedLog struct {
	Bytes  int64  // -1 if the server's retention does not depend on the pipeline
	Data   string // what is at risk if the pipeline stays idle too long
	Danger string // an imminent problem; "" if there is none
}

// Risk describes what can go wrong while the pipeline is not reading. If a problem is imminent
// (Danger), its description is appended.
func (k RetainedLog) Risk() string {
	if k.Danger == "" {
		return k.Data
	}
	return fmt.Sprintf("%s; note that %s", k.Data, k.Danger)
}
