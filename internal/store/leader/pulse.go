package leader

import (
	"time"

	"github.com/kafkasync/kafkasync/internal/pipeline"
	"github.com/kafkasync/kafkasync/internal/store/record"
)

// Pulses returns, for the charts, the write counter and the lag of each store that has a process.
func (s *Leader) Pulses(now time.Time) map[string]pipeline.Pulse {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make(map[string]pipeline.Pulse, len(s.heard))
	for name, h := range s.heard {
		pulse := pipeline.Pulse{Messages: h.written, LagBytes: -1, LagSeconds: -1}
		for _, r := range h.reports {
			if now.Sub(r.at) > record.SilentAfter {
				continue
			}
			for _, progress := range r.Fills {
				pulse.LagSeconds = max(pulse.LagSeconds, progress.Behind.Seconds())
			}
			if p := s.pipelines.Find(r.Definition.Pipeline); p != nil {
				pulse.LagSeconds = max(pulse.LagSeconds, p.Status.Pulse(now).LagSeconds)
			}
		}
		all[name] = pulse
	}
	return all
}
